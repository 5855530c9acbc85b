package compose

import (
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Each node of the Compose file is a member under its own name, has a data volume of its
// own, and publishes its ports on loopback by default. This needs no Docker.
func TestComposeFile(t *testing.T) {
	src, err := os.ReadFile("docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Services map[string]struct {
			Environment    map[string]string
			Volumes, Ports []string
		}
	}
	if err := yaml.Unmarshal(src, &file); err != nil {
		t.Fatal(err)
	}
	for _, id := range nodes {
		node := file.Services[id]
		members := strings.Split(node.Environment["LOCKCLUSTER_INITIAL_CLUSTER"], ",")
		if node.Environment["LOCKCLUSTER_NODE_ID"] != id || len(members) != len(nodes) || !slices.Contains(members, id+"="+id+":7000") {
			t.Errorf("%s is not one of %d members under its own name: %v", id, len(nodes), node.Environment)
		}
		if !slices.Contains(node.Volumes, id+"-data:/var/lib/lockcluster") {
			t.Errorf("%s has no data volume of its own: %v", id, node.Volumes)
		}
		for _, port := range node.Ports {
			if !strings.HasPrefix(port, "${PUBLISH_ADDR:-127.0.0.1}:") {
				t.Errorf("%s publishes %s beyond loopback", id, port)
			}
		}
	}
}
