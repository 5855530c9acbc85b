// Command helm lints and renders a chart with Helm's own packages, and decodes the result strictly against the
// Kubernetes types. It is a module of its own, so that the main module depends on neither.
//
// Its argument is the chart's directory. It reads a request and writes the objects, both as JSON; see
// internal/charttest.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/scheme"
)

type request struct {
	Release, Namespace string
	Values             string                       // YAML
	Installed          []*unstructured.Unstructured // what lookup finds
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: helm CHART <request.json")
	}
	var r request
	if err := json.NewDecoder(os.Stdin).Decode(&r); err != nil {
		log.Fatal(err)
	}
	objects, err := render(os.Args[1], r)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(objects)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func render(dir string, r request) (objects []map[string]any, err error) {
	values, err := common.ReadValues([]byte(r.Values))
	if err != nil {
		return nil, err
	}
	chart, err := loader.Load(dir)
	if err != nil {
		return nil, err
	}
	top, err := util.ToRenderValues(chart, values, common.ReleaseOptions{Name: r.Release, Namespace: r.Namespace}, nil)
	if err != nil {
		return nil, err
	}
	files, err := engine.RenderWithClientProvider(chart, top, r)
	if err != nil {
		return nil, err
	}
	for _, message := range lint.RunAll(dir, values, r.Namespace).Messages {
		if message.Severity >= support.WarningSev { // as "helm lint --strict"
			return nil, fmt.Errorf("lint: %w", message)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if strings.HasSuffix(name, ".yaml") {
			decoded, err := decode(files[name])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			objects = append(objects, decoded...)
		}
	}
	return objects, nil
}

// decode rejects unknown kinds, unknown and duplicate fields, and wrong types. The custom resources of the
// Prometheus Operator are only parsed.
func decode(text string) (objects []map[string]any, err error) {
	strict := serializer.NewCodecFactory(scheme.Scheme, serializer.EnableStrict).UniversalDeserializer()
	documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text)))
	for {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return objects, nil
		} else if err != nil {
			return nil, err
		}
		var object map[string]any
		if err := yaml.UnmarshalStrict(document, &object); err != nil {
			return nil, err
		}
		if object == nil {
			continue
		}
		if object["apiVersion"] != "monitoring.coreos.com/v1" {
			if _, _, err := strict.Decode(document, nil, nil); err != nil {
				return nil, err
			}
		}
		objects = append(objects, object)
	}
}

// GetClientFor implements [engine.ClientProvider].
func (r request) GetClientFor(apiVersion, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	var objects []runtime.Object
	for _, o := range r.Installed {
		objects = append(objects, o)
	}
	resource, _ := meta.UnsafeGuessKindToResource(schema.FromAPIVersionAndKind(apiVersion, kind))
	return fake.NewSimpleDynamicClient(runtime.NewScheme(), objects...).Resource(resource), true, nil
}
