package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/charttest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The pods of the Helm chart, run as containers of this package's images, serve a plan and an apply.
func TestChart(t *testing.T) {
	testutil.Long(t)
	composeCommand(t)
	if os.Getuid() != 0 {
		notRun(t, "only root can give volumes the owners that Kubernetes gives them")
	}
	t.Setenv("LOCKCLUSTER_TERRAFORM", "stand-in")
	s := &stack{Rig: atlantistest.New(t, atlantistest.Options{}), t: t, dir: t.TempDir()}
	k := newKubelet(t, charttest.MustRender(t, s.chartValues(buildImage(t), buildAtlantisImage(t))))
	const nodes, replicas = charttest.Release, charttest.Release + "-atlantis"
	for i := range 3 {
		k.start(nodes, i)
	}
	for i := range 3 {
		k.awaitProbes(nodes, i)
	}
	// The first init container adds the agents' user, and the second finds it.
	k.start(replicas, 0)
	k.start(replicas, 1)
	must(t, "docker", "exec", k.container(nodes+"-0"), "lockcluster", "cluster", "status", "--endpoints", nodes+":7100")
	if out, _ := try(t, "docker", "exec", k.container(replicas+"-0"), "find", "/etc", "/lockcluster", "-type", "f"); strings.Contains(out, "cluster.key") || !strings.Contains(out, "/token") {
		t.Errorf("Atlantis must have the token and not the cluster key:\n%s", out)
	}

	s.SendTo(k.awaitProbes(replicas, 0))
	p := s.Open("a")
	p.Expect("Ran Plan")

	job := k.objects["CronJob/"+nodes+"-backup"].Spec.JobTemplate.Spec.Template
	for range 2 {
		out := k.run("backup", job, job.Spec.Containers[0], k.volumes(job), "--rm")
		if !strings.Contains(strings.Join(strings.Fields(out), " "), " locks 1 ") {
			t.Errorf("the backup does not have the lock:\n%s", out)
		}
		time.Sleep(time.Second) // backups are named by the second
	}
	if files, _ := filepath.Glob(filepath.Join(k.dir, nodes+"-backup", "*")); len(files) != 1 {
		t.Errorf("backup.keep is 1, and the volume has %q", files)
	}

	s.SendTo(k.awaitProbes(replicas, 1))
	apply(p)
	s.ExpectApplied(p.Change("a"))
	must(t, "docker", "stop", k.container(replicas+"-0"))
	if code := must(t, "docker", "inspect", "--format", "{{.State.ExitCode}}", k.container(replicas+"-0")); code != "0" {
		t.Errorf("a stopped replica exits with %s", code)
	}

	// An init container whose token the cluster does not accept fails, and does not replace the token.
	k.objects["Secret/"+nodes+"-agent-token"].Data["token"] = []byte("another token of enough bytes")
	pod := k.objects["StatefulSet/"+replicas].Spec.Template
	if out, err := k.try(replicas+"-2", pod, pod.Spec.InitContainers[0], k.volumes(pod), "--rm"); err == nil || !strings.Contains(out, "there is a user agents already") {
		t.Errorf("another token: %v\n%s", err, out)
	}
}

// chartValues returns the values that connect the chart's Atlantis to the rig.
func (s *stack) chartValues(node, atlantis string) string {
	s.connectForge()
	settings, err := os.ReadFile(filepath.Join(s.dir, "atlantis.env"))
	if err != nil {
		s.t.Fatal(err)
	}
	var env []map[string]string
	for line := range strings.Lines(string(settings)) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name != "ATLANTIS_DATA_DIR" {
			env = append(env, map[string]string{"name": name, "value": value})
		}
	}
	encoded, _ := json.Marshal(env)
	image := func(name string) string {
		repository, tag, _ := strings.Cut(name, ":")
		return fmt.Sprintf("{repository: %s, tag: %q}", repository, tag)
	}
	return fmt.Sprintf(`
image: %s
nodes: {env: [{name: LOCKCLUSTER_ELECTION_TIMEOUT, value: 2s}]}
backup: {keep: 1}
monitoring: {serviceMonitor: {enabled: true}}
atlantis:
  enabled: true
  image: %s
  env: %s
  volumes: [{name: rig, hostPath: {path: %[4]q}}, {name: start, hostPath: {path: %[5]q}}]
  volumeMounts: [{name: rig, mountPath: %[4]q}, {name: start, mountPath: /docker-entrypoint.d}]
`, image(node), image(atlantis), encoded, filepath.Dir(filepath.Dir(s.DataDir("any"))), filepath.Join(s.dir, "start"))
}
