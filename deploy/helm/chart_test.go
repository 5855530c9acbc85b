// Package helm_test checks what the chart renders. TestChart in deploy/compose runs its pods as containers.
package helm_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lockcluster/lockcluster/internal/charttest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const image = "image: {repository: lockcluster, tag: local}\n"

// everything sets each optional value.
const everything = image + `
imagePullSecrets: [{name: registry}]
nodes:
  replicas: 5
  storage: {className: fast}
  tlsNames: [locks.example.com]
  env: [{name: LOCKCLUSTER_LOG_LEVEL, value: debug}]
  spread: preferred
  nodeSelector: {pool: locks}
  tolerations: [{key: pool, operator: Exists}]
  podAnnotations: {note: "a: {b}"}
networkPolicy: {clients: [{podSelector: {matchLabels: {app: ci}}}]}
monitoring: {labels: {release: prometheus}, serviceMonitor: {enabled: true}, rules: {enabled: true}}
atlantis:
  enabled: true
  args: ["--repo-allowlist=github.com/acme/*"]
  agentArgs: [--grace=30s]
  envFrom: [{secretRef: {name: forge}}]
  stopTimeoutSeconds: 7200
  serviceAccountName: terraform
  volumes: [{name: config, configMap: {name: repos}}]
  volumeMounts: [{name: config, mountPath: /etc/atlantis}]
`

func TestObjects(t *testing.T) {
	testutil.Long(t)
	const always = "PodDisruptionBudget/locks Service/locks Service/locks-nodes StatefulSet/locks "
	const atlantis = "PodDisruptionBudget/locks-atlantis Service/locks-agents Service/locks-atlantis StatefulSet/locks-atlantis "
	const defaults = "CronJob/locks-backup NetworkPolicy/locks PersistentVolumeClaim/locks-backup Secret/locks-key "
	for values, names := range map[string]string{
		image:      always + defaults,
		everything: always + defaults + atlantis + "NetworkPolicy/locks-atlantis PrometheusRule/locks Secret/locks-agent-token ServiceMonitor/locks",
		image + "existingKeySecret: mine\natlantis: {enabled: true, existingTokenSecret: mine}\nbackup: {existingClaim: mine}\nnetworkPolicy: {enabled: false}": always + atlantis + "CronJob/locks-backup",
	} {
		objects := charttest.MustRender(t, values)
		if got, want := slices.Sorted(maps.Keys(objects)), slices.Sorted(strings.FieldsSeq(names)); !slices.Equal(got, want) {
			t.Errorf("with %s\ngot  %q\nwant %q", values, got, want)
		}
		for name, o := range objects {
			for _, v := range slices.Concat(o.Spec.Template.Spec.Volumes, o.Spec.JobTemplate.Spec.Template.Spec.Volumes) {
				if v.Secret != nil && v.Secret.SecretName != "mine" && objects["Secret/"+v.Secret.SecretName].Data == nil {
					t.Errorf("%s mounts the missing Secret %s", name, v.Secret.SecretName)
				}
			}
		}
	}
}

func TestBadValuesAreRejected(t *testing.T) {
	testutil.Long(t)
	for values, want := range map[string]string{
		"":                                  "/image/repository",
		image + "nodes: {replicas: 4}":      "/nodes/replicas",
		image + "atlantis: {enabeld: true}": "enabeld",
		image + "nodes: {tolerations: [{kee: a}]}": `unknown field "spec.`, // only the strict decoder finds this
	} {
		if _, err := charttest.Render(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %q: got %v, want %q", values, err, want)
		}
	}
}

func TestUpgradeKeepsSecretsAndMembers(t *testing.T) {
	testutil.Long(t)
	first := charttest.MustRender(t, everything)
	installed := slices.Collect(maps.Values(first))
	upgraded, other := charttest.MustRender(t, everything, installed...), charttest.MustRender(t, everything)
	for _, name := range []string{"Secret/locks-key", "Secret/locks-agent-token"} {
		if !bytes.Equal(first[name].JSON, upgraded[name].JSON) {
			t.Errorf("an upgrade changes %s", name)
		}
		if bytes.Equal(first[name].JSON, other[name].JSON) {
			t.Errorf("two installations have the same %s", name)
		}
	}
	if _, err := charttest.Render(t, image, installed...); err == nil || !strings.Contains(err.Error(), "nodes.replicas cannot change") {
		t.Errorf("from 5 nodes to 3: got %v", err)
	}
}

// What only Kubernetes would act on, so that running the containers does not check it.
func TestKubernetesFields(t *testing.T) {
	testutil.Long(t)
	objects := charttest.MustRender(t, everything)
	for _, name := range []string{"locks", "locks-atlantis"} {
		set := objects["StatefulSet/"+name].Spec
		headless, ready := objects["Service/"+set.ServiceName].Spec, objects["Service/"+name].Spec
		if set.PodManagementPolicy != "Parallel" || headless.ClusterIP != "None" || !headless.PublishNotReadyAddresses || ready.PublishNotReadyAddresses {
			t.Errorf("%s: the pods must start together and find each other, and clients must get only ready ones", name)
		}
		if links := set.Template.Spec.EnableServiceLinks; links == nil || *links {
			t.Errorf("%s has service links", name)
		}
		labels, _ := json.Marshal(set.Template.Metadata.Labels)
		for _, selector := range []json.RawMessage{
			set.Selector, headless.Selector, ready.Selector, objects["PodDisruptionBudget/"+name].Spec.Selector, objects["NetworkPolicy/"+name].Spec.PodSelector,
		} {
			if !bytes.Contains(selector, labels) {
				t.Errorf("%s: the selector %s is not the pods' labels %s", name, selector, labels)
			}
		}
	}
	pod := objects["StatefulSet/locks-atlantis"].Spec.Template.Spec
	if !slices.Contains(pod.Containers[0].Args, "--stop-timeout=7200s") || pod.TerminationGracePeriodSeconds <= 7200 {
		t.Errorf("a grace period of %d s for %q", pod.TerminationGracePeriodSeconds, pod.Containers[0].Args)
	}
	if in := objects["NetworkPolicy/locks-atlantis"].Spec.Ingress; len(in) != 1 || len(in[0].Ports) != 1 || in[0].Ports[0].Port != 4141 {
		t.Errorf("Atlantis's pods admit %v, want only the agent's port", in)
	}
}

// The chart has every rule of deploy/prometheus, unchanged.
func TestRules(t *testing.T) {
	testutil.Long(t)
	type rules struct{ Groups []map[string]any }
	var want rules
	files, _ := filepath.Glob("../prometheus/*.yml")
	for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.yml") }) {
		var r rules
		load(t, file, &r)
		want.Groups = append(want.Groups, r.Groups...)
	}
	var got struct{ Spec rules }
	if err := yaml.Unmarshal(charttest.MustRender(t, everything)["PrometheusRule/locks"].JSON, &got); err != nil {
		t.Fatal(err)
	}
	if len(want.Groups) == 0 || !reflect.DeepEqual(got.Spec, want) {
		t.Errorf("the chart's rules differ from deploy/prometheus: run make chart\ngot  %v\nwant %v", got.Spec, want)
	}
}
