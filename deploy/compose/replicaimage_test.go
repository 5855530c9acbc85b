package compose

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
)

// imagePrograms are what the Compose files, Atlantis, its entrypoint and the Terraform stand-in run.
const imagePrograms = "sh cat chown cp curl cut find flock git grep haproxy mkdir mv sed sleep sort sync whoami"

// imageDockerfile has the user and the entrypoint of the official image.
const imageDockerfile = `FROM scratch
COPY root/ /
COPY --chown=100:1000 home/ /home/atlantis/
USER atlantis
ENTRYPOINT ["sh", "/bin/docker-entrypoint.sh"]
`

var libraryPath = regexp.MustCompile(`(/\S+) \(0x`)

// buildAtlantisImage builds a stand-in for the Atlantis and HAProxy images from this machine's programs.
func buildAtlantisImage(t *testing.T) string {
	t.Helper()
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin")
	programs := map[string]string{} // by path in the image
	for name := range strings.FieldsSeq(imagePrograms + " ldd") {
		path, err := exec.LookPath(name)
		if err != nil {
			notRun(t, "there is no "+name+" to build the Atlantis image with")
		}
		programs["/bin/"+name] = path
	}
	helper := filepath.Join(must(t, "git", "--exec-path"), "git-remote-https")
	programs[helper], programs["/usr/bin/find"], programs["/bin/atlantis"] = helper, programs["/bin/find"], atlantistest.Binary(t)
	source := must(t, "go", "-C", "../../tools/atlantis", "list", "-f", "{{.Dir}}", "github.com/runatlantis/atlantis")
	files := map[string]string{"/bin/docker-entrypoint.sh": filepath.Join(source, "docker-entrypoint.sh")}
	for to, from := range programs {
		files[to] = from
		libraries, _ := try(t, "ldd", from) // it fails for a static program
		for _, m := range libraryPath.FindAllStringSubmatch(libraries, -1) {
			files[m[1]] = m[1]
		}
	}
	folder := t.TempDir()
	for to, from := range files {
		content, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(folder, "root", to), string(content))
	}
	writeFile(t, filepath.Join(folder, "root/etc/passwd"), "root:x:0:0::/root:/bin/sh\natlantis:x:100:1000::/home/atlantis:/bin/sh\n")
	writeFile(t, filepath.Join(folder, "home/.profile"), "")
	writeFile(t, filepath.Join(folder, "Dockerfile"), imageDockerfile)
	return dockerBuild(t, "atlantis", folder)
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		t.Fatal(err)
	}
}
