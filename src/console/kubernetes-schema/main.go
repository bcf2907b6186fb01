// Writes the field names of Kubernetes' built-in types, with which the console decodes stored objects:
//
//	go -C src/console/kubernetes-schema run . > src/console/dist/kubernetes.json
package main

import (
	"encoding/json"
	"log"
	"os"
	"path"
	"reflect"
	"strings"

	"k8s.io/client-go/kubernetes/scheme"
)

// The JSON name, empty if the field is inlined, and the type: "*" for a list or "#" for a map, then a scalar or a message.
type field [2]string

var messages = map[string]map[string]field{}

// The console decodes these itself, because their JSON is no object.
var special = map[string]bool{
	"Time": true, "MicroTime": true, "Quantity": true, "IntOrString": true, "RawExtension": true, "FieldsV1": true, "Duration": true,
}

func describe(of reflect.Type) string {
	switch of.Kind() {
	case reflect.Pointer:
		return describe(of.Elem())
	case reflect.Slice:
		if of.Elem().Kind() == reflect.Uint8 {
			return "bytes"
		}
		return "*" + describe(of.Elem())
	case reflect.Map:
		return "#" + describe(of.Elem())
	case reflect.String, reflect.Bool:
		return of.Kind().String()
	case reflect.Struct:
		return message(of)
	default:
		return "int"
	}
}

func message(of reflect.Type) string {
	if special[of.Name()] {
		return of.Name()
	}
	name := path.Base(path.Dir(of.PkgPath())) + "." + path.Base(of.PkgPath()) + "." + of.Name()
	if messages[name] == nil {
		messages[name] = map[string]field{}
		for member := range of.Fields() {
			if tag := strings.Split(member.Tag.Get("protobuf"), ","); len(tag) > 1 {
				jsonName, _, _ := strings.Cut(member.Tag.Get("json"), ",")
				messages[name][tag[1]] = field{jsonName, describe(member.Type)}
			}
		}
	}
	return name
}

func main() {
	kinds := map[string]string{}
	for kind, of := range scheme.Scheme.AllKnownTypes() {
		// Stored objects have metadata, and the API server stores stable versions.
		if _, isObject := of.FieldByName("ObjectMeta"); isObject && !strings.ContainsAny(kind.Version, "ab") {
			kinds[kind.GroupVersion().String()+"/"+kind.Kind] = message(of)
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(map[string]any{"kinds": kinds, "messages": messages}); err != nil {
		log.Fatal(err)
	}
}
