// Syncs the objects on standard input once, with pruning, by the library of Argo CD. It tracks by the instance label, as
// Argo CD does by default before version 3. Prints the health of each object for which HEALTH_FILE has a check.
//
//	argo NAMESPACE APPLICATION HEALTH_FILE
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/argoproj/gitops-engine/pkg/cache"
	"github.com/argoproj/gitops-engine/pkg/sync"
	"github.com/argoproj/gitops-engine/pkg/sync/common"
	"github.com/argoproj/gitops-engine/pkg/utils/kube"
	"github.com/argoproj/gitops-engine/pkg/utils/tracing"
	"github.com/go-logr/logr"
	lua "github.com/yuin/gopher-lua"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"
)

const instanceLabel = "app.kubernetes.io/instance"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	namespace, application, healthFile := os.Args[1], os.Args[2], os.Args[3]
	objects := must(kube.SplitYAML(must(io.ReadAll(os.Stdin))))
	for _, object := range objects {
		if err := unstructured.SetNestedField(object.Object, application, "metadata", "labels", instanceLabel); err != nil {
			log.Fatal(err)
		}
	}

	config := must(clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG")))
	config.QPS, config.Burst = 100, 200
	describe := func(object *unstructured.Unstructured, isRoot bool) (any, bool) {
		isOwn := isRoot && object.GetLabels()[instanceLabel] == application
		return isOwn, isOwn
	}
	cluster := cache.NewClusterCache(config, cache.SetNamespaces([]string{namespace}), cache.SetPopulateResourceInfoHandler(describe))
	if err := cluster.EnsureSynced(); err != nil {
		log.Fatal(err)
	}
	isManaged := func(resource *cache.Resource) bool { return resource.Info.(bool) }

	// As Argo CD's controller does, each turn compares the objects again and continues from the last state.
	kubectl := &kube.KubectlCmd{Log: logr.Discard(), Tracer: tracing.NopTracer{}}
	began := metav1.Now()
	phase, message, results := common.OperationRunning, "", []common.ResourceSyncResult(nil)
	for !phase.Completed() && time.Since(began.Time) < 2*time.Minute {
		compared := sync.Reconcile(objects, must(cluster.GetManagedLiveObjs(objects, isManaged)), namespace, cluster)
		turn, cleanup, err := sync.NewSyncContext("0123456789", compared, config, config, kubectl, namespace, cluster.GetOpenAPISchema(),
			sync.WithInitialState(phase, message, results, began), sync.WithPrune(true), sync.WithManifestValidation(false),
			sync.WithLogr(logr.Discard()))
		must(turn, err).Sync()
		phase, message, results = turn.GetState()
		cleanup()
		time.Sleep(time.Second)
	}
	for _, result := range results {
		if result.Status == common.ResultCodeSyncFailed {
			log.Fatalf("%s: %s", result.ResourceKey.String(), result.Message)
		}
		fmt.Printf("%s/%s %s\n", result.ResourceKey.Kind, result.ResourceKey.Name, result.Status)
	}

	if !phase.Successful() {
		log.Fatalf("%s: %s", phase, message)
	}

	var checks struct{ Data map[string]string }
	if err := yaml.Unmarshal(must(os.ReadFile(healthFile)), &checks); err != nil {
		log.Fatal(err)
	}
	for key, live := range must(cluster.GetManagedLiveObjs(objects, isManaged)) {
		if script, ok := checks.Data["resource.customizations.health."+key.Group+"_"+key.Kind]; ok {
			fmt.Printf("%s/%s is %s\n", key.Kind, key.Name, health(script, live))
		}
	}
}

// Runs a check without Lua's string library, which Argo CD leaves out too.
func health(script string, object *unstructured.Unstructured) string {
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	defer state.Close()
	lua.OpenBase(state)
	state.SetGlobal("obj", toLua(state, object.Object))
	if err := state.DoString(script); err != nil {
		log.Fatal(err)
	}
	return state.GetField(state.Get(-1), "status").String()
}

func toLua(state *lua.LState, value any) lua.LValue {
	table := state.NewTable()
	switch value := value.(type) {
	case map[string]any:
		for key, field := range value {
			table.RawSetString(key, toLua(state, field))
		}
		return table
	case []any:
		for _, item := range value {
			table.Append(toLua(state, item))
		}
		return table
	case string:
		return lua.LString(value)
	case int64:
		return lua.LNumber(value)
	case bool:
		return lua.LBool(value)
	}
	return lua.LNil
}
