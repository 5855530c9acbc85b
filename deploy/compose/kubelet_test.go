package compose

import (
	"context"
	"crypto/tls"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/charttest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// kubelet runs the chart's pods as Docker containers: with their users, commands, environment, mounts and DNS names.
// Volumes are directories with the owners and modes that Kubernetes gives them under an fsGroup.
type kubelet struct {
	t       *testing.T
	objects charttest.Objects
	dir     string
	network string         // also the prefix of container names
	ports   map[string]int // the published probe port, by pod
}

func newKubelet(t *testing.T, objects charttest.Objects) *kubelet {
	t.Helper()
	k := &kubelet{t: t, objects: objects, dir: t.TempDir(), network: "lockclusterchart" + strconv.Itoa(os.Getpid()), ports: map[string]int{}}
	must(t, "docker", "network", "create", "--label", k.network, k.network)
	t.Cleanup(func() {
		docker := func(args ...string) string {
			out, err := runWithin(context.Background(), commandTimeout, nil, "docker", args...)
			if err != nil {
				t.Errorf("docker %q: %v\n%s", args, err, out)
			}
			return out
		}
		for name := range strings.FieldsSeq(docker("ps", "--all", "--filter", "label="+k.network, "--format", "{{.Names}}")) {
			if t.Failed() {
				t.Logf("%s wrote:\n%s", name, docker("logs", "--tail", "25", name))
			}
			docker("rm", "--force", "--volumes", name)
		}
		docker("network", "rm", k.network)
	})
	return k
}

func (k *kubelet) container(pod string) string { return k.network + "-" + pod }

// start runs the init containers of a StatefulSet's pod, and starts its container.
func (k *kubelet) start(set string, ordinal int) {
	k.t.Helper()
	spec, name := k.objects["StatefulSet/"+set].Spec, fmt.Sprintf("%s-%d", set, ordinal)
	pod := spec.Template
	for _, claim := range spec.VolumeClaimTemplates {
		pod.Spec.Volumes = append(slices.Clone(pod.Spec.Volumes),
			charttest.Volume{Name: claim.Metadata.Name, PersistentVolumeClaim: &struct{ ClaimName string }{claim.Metadata.Name + "-" + name}})
	}
	volumes := k.volumes(pod)
	for _, c := range pod.Spec.InitContainers {
		k.run(name, pod, c, volumes, "--rm")
	}
	c := pod.Spec.Containers[0]
	k.ports[name] = testutil.FreePort(k.t)
	port := c.Ports[slices.IndexFunc(c.Ports, func(p charttest.Port) bool { return p.Name == c.ReadinessProbe.HTTPGet.Port })]
	k.run(name, pod, c, volumes, "--detach", "--name", k.container(name),
		"--network-alias", fmt.Sprintf("%s.%s.%s.svc", name, spec.ServiceName, charttest.Namespace), "--network-alias", set,
		"--publish", fmt.Sprintf("127.0.0.1:%d:%d", k.ports[name], port.ContainerPort),
		"--stop-timeout", strconv.Itoa(pod.Spec.TerminationGracePeriodSeconds))
}

// run runs a container, and returns its output.
func (k *kubelet) run(name string, pod charttest.Pod, c charttest.Container, volumes map[string]string, flags ...string) string {
	k.t.Helper()
	out, err := k.try(name, pod, c, volumes, flags...)
	if err != nil {
		k.t.Fatalf("run %s of %s: %v\n%s", c.Name, name, err, out)
	}
	return out
}

func (k *kubelet) try(name string, pod charttest.Pod, c charttest.Container, volumes map[string]string, flags ...string) (string, error) {
	user := pod.Spec.SecurityContext
	args := append([]string{
		"run", "--label", k.network, "--network", k.network, "--hostname", name, "--no-healthcheck", "--pull=never",
		"--cap-drop=ALL", "--security-opt=no-new-privileges", fmt.Sprintf("--read-only=%t", c.SecurityContext.ReadOnlyRootFilesystem),
		fmt.Sprintf("--user=%d:%d", user.RunAsUser, user.RunAsGroup), fmt.Sprintf("--group-add=%d", user.FSGroup),
	}, flags...)
	for _, e := range c.Env {
		if e.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			e.Value = name
		}
		args = append(args, "--env", e.Name+"="+e.Value)
	}
	for _, m := range c.VolumeMounts {
		args = append(args, "--mount", fmt.Sprintf("type=bind,source=%s,target=%s,readonly=%t", volumes[m.Name], m.MountPath, m.ReadOnly))
	}
	return try(k.t, "docker", append(append(args, c.Image), c.Args...)...)
}

// volumes returns the directory of each volume.
func (k *kubelet) volumes(pod charttest.Pod) map[string]string {
	k.t.Helper()
	dirs := map[string]string{}
	give := func(path string, mode fs.FileMode) {
		if err := os.Chown(path, 0, pod.Spec.SecurityContext.FSGroup); err != nil {
			k.t.Fatal(err)
		}
		if err := os.Chmod(path, mode); err != nil {
			k.t.Fatal(err)
		}
	}
	for _, v := range pod.Spec.Volumes {
		if v.HostPath != nil {
			dirs[v.Name] = v.HostPath.Path
			continue
		}
		dir := k.t.TempDir()
		switch {
		case v.PersistentVolumeClaim != nil:
			dir = filepath.Join(k.dir, v.PersistentVolumeClaim.ClaimName)
			if err := os.MkdirAll(dir, 0o700); err != nil {
				k.t.Fatal(err)
			}
		case v.Secret != nil:
			for _, item := range v.Secret.Items {
				writeFile(k.t, filepath.Join(dir, item.Path), string(k.objects["Secret/"+v.Secret.SecretName].Data[item.Key]))
				give(filepath.Join(dir, item.Path), fs.FileMode(v.Secret.DefaultMode))
			}
		}
		give(dir, 0o770|fs.ModeSetgid)
		dirs[v.Name] = dir
	}
	return dirs
}

// awaitProbes waits until all probes of a pod succeed, and returns its URL.
func (k *kubelet) awaitProbes(set string, ordinal int) (url string) {
	k.t.Helper()
	// Probes do not verify certificates.
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	c := k.objects["StatefulSet/"+set].Spec.Template.Spec.Containers[0]
	for _, probe := range []charttest.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		if probe.HTTPGet.Port != c.ReadinessProbe.HTTPGet.Port {
			k.t.Fatalf("the port of %v is not published", probe)
		}
		url = fmt.Sprintf("%s://127.0.0.1:%d", strings.ToLower(probe.HTTPGet.Scheme), k.ports[fmt.Sprintf("%s-%d", set, ordinal)])
		testutil.WaitFor(k.t, failoverTimeout, func() error {
			resp, err := client.Get(url + probe.HTTPGet.Path)
			if err != nil {
				return err
			}
			if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s of %s-%d: %s", probe.HTTPGet.Path, set, ordinal, resp.Status)
			}
			return nil
		})
	}
	return url
}
