// Applies or prunes the objects on standard input by the library of Flux, with the options of its Kustomize controller.
//
//	flux apply   also waits until the objects are ready
//	flux prune
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/utils"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const group = "kustomize.toolkit.fluxcd.io"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	objects := must(utils.ReadObjects(os.Stdin))
	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	api := must(client.New(config, client.Options{}))
	poller := polling.NewStatusPoller(api, api.RESTMapper(), polling.Options{})
	manager := ssa.NewResourceManager(api, poller, ssa.Owner{Field: "kustomize-controller", Group: group})
	ctx := context.Background()

	if os.Args[1] == "prune" {
		options := ssa.DefaultDeleteOptions()
		options.Exclusions = map[string]string{group + "/prune": "disabled"}
		fmt.Println(must(manager.DeleteAll(ctx, objects, options)).String())
		return
	}
	applied := must(manager.ApplyAllStaged(ctx, objects, ssa.DefaultApplyOptions()))
	wait := ssa.WaitOptions{Interval: time.Second, Timeout: 2 * time.Minute, FailFast: true}
	if err := manager.WaitForSet(applied.ToObjMetadataSet(), wait); err != nil {
		log.Fatal(err)
	}
	fmt.Println(applied.String())
}
