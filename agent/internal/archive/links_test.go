package archive

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	firstClone = "/repos/a/b/1/default"
	installed  = "/.terraform/providers/" + provider
	executable = "/terraform-provider-thing_v1.0.0"
)

func symlink(t *testing.T, target, name string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(name), 0o755))
	check(t, os.Symlink(target, name))
}

func expectContent(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(name); err != nil || string(got) != want {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
}

// A provider is carried from any cache, and is restored neither there nor under its name in the shared cache.
func TestProvidersOfOtherCaches(t *testing.T) {
	for name, tc := range map[string]struct{ workingDir, cache string }{
		"own cache":     {"", "TOP/cache"},
		"Terragrunt":    {"/.terragrunt-cache/x/y", "TOP/cache"},
		"linked cache":  {"", "TOP/alias"},
		"relative link": {"", strings.Repeat("../", 12) + "cache"},
	} {
		t.Run(name, func(t *testing.T) {
			top := t.TempDir()
			s := open(t, top+"/data", "", roomy)
			name := s.dataDir + firstClone + tc.workingDir + installed
			writeFile(t, top+"/cache/"+provider+executable, "binary", 0o755)
			symlink(t, "cache", top+"/alias")
			symlink(t, strings.Replace(tc.cache, "TOP", top, 1)+"/"+provider, name)
			digest := pack(t, s, 1)
			check(t, os.RemoveAll(top+"/cache"))

			for range 2 {
				check(t, s.Restore(t.Context(), digest, "a/b", 1))
				expectContent(t, name+executable, "binary")
				if pack(t, s, 1) != digest {
					t.Error("the restored files have another digest")
				}
				check(t, os.Truncate(name+executable, 0))
			}
			for _, untouched := range []string{top + "/cache", s.inCache(provider)} {
				_, err := os.Stat(untouched)
				expectError(t, err, fs.ErrNotExist)
			}
		})
	}
}

// Nothing but a provider is read through a link. Any other target must exist after a restore if it did before.
func TestLinksThatAreNotCarried(t *testing.T) {
	for name, tc := range map[string]struct{ link, target, file string }{
		"file":                 {"/prod.tfvars", "/vars", ""},
		"directory":            {"/.terraform", "/shared", executable},
		"no executable":        {installed, "/cache/" + provider, "/key"},
		"other layout":         {installed, "/home", executable},
		"another pull request": {installed, "/data/repos/a/b/2/default/" + provider, executable},
	} {
		t.Run(name, func(t *testing.T) {
			top := t.TempDir()
			s := open(t, top+"/data", "", roomy)
			writeFile(t, top+tc.target+tc.file, "hush", 0o755)
			symlink(t, top+tc.target, top+"/alias/"+provider)
			symlink(t, top+"/alias/"+provider, s.dataDir+firstClone+tc.link)
			digest := pack(t, s, 1)
			if strings.Contains(fmt.Sprint(snapshot(t, s.root.Name())), "hush") {
				t.Error("the target is archived")
			}
			check(t, s.Restore(t.Context(), digest, "a/b", 1))

			check(t, os.RemoveAll(top+tc.target))
			dangling := pack(t, s, 1)
			expectError(t, s.Restore(t.Context(), digest, "a/b", 1), ErrIncomplete)
			check(t, s.Restore(t.Context(), dangling, "a/b", 1))
		})
	}
}

// An older agent has archived only the link to a provider in another cache.
func TestOlderArchiveWithoutItsProvider(t *testing.T) {
	s, cached := open(t, t.TempDir()+"/data", "", roomy), t.TempDir()+"/"+provider
	var data bytes.Buffer
	w := tar.NewWriter(&data)
	check(t, manifest{Version: formatVersion, Repo: "a/b", Number: 1, DataDir: s.dataDir}.write(w))
	dir := "clones"
	for name := range strings.SplitSeq(filepath.Dir("default"+installed), "/") {
		dir += "/" + name
		check(t, w.WriteHeader(&tar.Header{Name: dir, Typeflag: tar.TypeDir}))
	}
	for name, target := range map[string]string{installed: cached, "/committed": "missing"} {
		check(t, w.WriteHeader(&tar.Header{Name: "clones/default" + name, Typeflag: tar.TypeSymlink, Linkname: target}))
	}
	check(t, w.Close())
	digest := put(t, s, data.Bytes())
	expectError(t, s.Restore(t.Context(), digest, "a/b", 1), ErrIncomplete)
	writeFile(t, cached+executable, "binary", 0o755)
	check(t, s.Restore(t.Context(), digest, "a/b", 1))
}
