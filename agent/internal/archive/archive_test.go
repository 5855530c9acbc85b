package archive

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const provider = "example.com/acme/thing/1.0.0/linux_amd64"

var roomy = Limits{MaxArchive: 1 << 30, MaxTotal: 4 << 30}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func expectError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func writeFile(tb testing.TB, path, content string, mode fs.FileMode) {
	tb.Helper()
	check(tb, os.MkdirAll(filepath.Dir(path), 0o755))
	check(tb, os.WriteFile(path, []byte(content), mode))
	check(tb, os.Chmod(path, mode))
}

func open(tb testing.TB, dataDir, planDir string, l Limits, options ...Option) *Store {
	tb.Helper()
	s, err := Open(dataDir, planDir, l, options...)
	check(tb, err)
	tb.Cleanup(func() { _ = s.Close() })
	return s
}

// planned returns a store whose directories hold pull requests 1 and 2 of a/b, with one provider.
func planned(t *testing.T, l Limits) *Store {
	t.Helper()
	dir := t.TempDir()
	s := open(t, dir+"/data", dir+"/plans", l)
	writeFile(t, s.cache.Name()+"/"+provider+"/plugin", "provider binary", 0o755)
	for _, pull := range []string{"/repos/a/b/1/default", "/repos/a/b/2/default"} {
		clone := s.dataDir + pull
		writeFile(t, clone+"/.git/config", "url = https://bot:hush@forge.example/a/b.git\n", 0o644)
		writeFile(t, clone+"/run.sh", "script", 0o775)
		check(t, os.Symlink(s.cache.Name()+"/"+provider, clone+"/provider"))
		writeFile(t, s.planDir+pull+"/default.tfplan", "plan of "+pull, 0o600)
	}
	return s
}

// snapshot describes the files and links below a directory.
func snapshot(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		content, _ := os.Readlink(path)
		if info.Mode().IsRegular() {
			data, _ := os.ReadFile(path)
			content = string(data)
		}
		files[strings.TrimPrefix(path, dir)] = info.Mode().String() + " " + content
		return nil
	}))
	return files
}

func expectFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	if got := snapshot(t, dir); !maps.Equal(got, want) {
		t.Fatalf("files in %s:\n got %q\nwant %q", dir, got, want)
	}
}

func pack(tb testing.TB, s *Store, number int) string {
	tb.Helper()
	digest, err := s.Pack(tb.Context(), "a/b", number)
	check(tb, err)
	return digest
}

// transfer copies an archive with its providers, and returns their digests.
func transfer(tb testing.TB, from, to *Store, digest string) []string {
	tb.Helper()
	blobs, err := from.Blobs(digest)
	check(tb, err)
	for _, blob := range blobs {
		r, err := from.Get(blob)
		check(tb, err)
		check(tb, errors.Join(to.Put(tb.Context(), blob, r), r.Close()))
	}
	return blobs
}

func digestOf(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func put(t *testing.T, s *Store, data []byte) string {
	t.Helper()
	check(t, s.Put(t.Context(), digestOf(data), bytes.NewReader(data)))
	return digestOf(data)
}

func TestRestoreOnAnotherDisk(t *testing.T) {
	s := planned(t, roomy)
	clone := s.dataDir + "/repos/a/b/1/default"
	writeFile(t, clone+"/"+strings.Repeat("long/", 60)+"ünï code", "read-only", 0o444)
	writeFile(t, clone+"/docs/config", "https://kept:kept@example.com", 0o644)
	writeFile(t, clone+"/.git/FETCH_HEAD", "branch of https://bot:hush@forge.example/a/b", 0o644)
	writeFile(t, clone+"/.git/logs/refs/heads/x", "clone: from http://hush@forge.example/a/b", 0o644)
	writeFile(t, clone+"/.git/modules/m/config", "https://u:hush@other.example/m https://forge.example/public", 0o644)
	writeFile(t, s.dataDir+"/repos/a/b/1/3/default/.git/HEAD", "hush: pull request 3 of a/b/1", 0o644)
	check(t, os.Symlink("/outside", clone+"/absolute"))
	check(t, os.Symlink("../..", clone+"/relative"))
	check(t, os.Mkdir(clone+"/empty", 0o750))
	then := time.Unix(1e9, 0)
	check(t, os.Chtimes(clone+"/run.sh", then, then))
	want, plans, cache := snapshot(t, clone), snapshot(t, s.planDir+"/repos/a/b/1"), snapshot(t, s.cache.Name())
	check(t, syscall.Mkfifo(clone+"/pipe", 0o600))

	digest := pack(t, s, 1)
	if again := pack(t, s, 1); again != digest {
		t.Error("unchanged files got another digest")
	}
	peer := open(t, t.TempDir(), "", roomy)
	blobs, others := transfer(t, s, peer, digest), transfer(t, s, peer, pack(t, s, 2))
	if len(blobs) != 2 || blobs[1] != digest || blobs[0] != others[0] || len(snapshot(t, s.root.Name())) != 3 {
		t.Fatalf("blobs: %q and %q", blobs, others)
	}
	if strings.Contains(fmt.Sprint(snapshot(t, peer.root.Name())), "hush") {
		t.Error("an archive holds credentials or another pull request's files")
	}
	expectError(t, peer.Restore(t.Context(), digest, "a/b", 1), ErrOtherPath)

	check(t, os.RemoveAll(filepath.Dir(s.dataDir)))
	s = open(t, s.dataDir, s.planDir, roomy, WithCredentials(func(host string) (string, error) {
		return map[string]string{"forge.example": "new:token"}[host], nil
	}))
	transfer(t, peer, s, digest)
	writeFile(t, clone+"/stale.tfplan", "", 0o600)
	check(t, s.Restore(t.Context(), digest, "a/b", 1))
	want["/.git/config"] = "-rw-r--r-- url = https://new:token@forge.example/a/b.git\n"
	want["/.git/FETCH_HEAD"] = "-rw-r--r-- branch of https://forge.example/a/b"
	want["/.git/logs/refs/heads/x"] = "-rw-r--r-- clone: from http://forge.example/a/b"
	want["/.git/modules/m/config"] = "-rw-r--r-- https://other.example/m https://forge.example/public"
	expectFiles(t, clone, want)
	expectFiles(t, s.planDir+"/repos/a/b/1", plans)
	expectFiles(t, s.cache.Name(), cache)
	if info, err := os.Stat(clone + "/run.sh"); err != nil || !info.ModTime().Equal(then) {
		t.Errorf("modification time: %v, %v", info, err)
	}
	_, err := os.ReadDir(clone + "/empty")
	check(t, err)
	// The restored provider has the digest of the original.
	transfer(t, peer, s, others[1])
	check(t, s.Restore(t.Context(), others[1], "a/b", 2))
}

func TestChangedProvider(t *testing.T) {
	s := planned(t, roomy)
	before := pack(t, s, 1)
	writeFile(t, s.cache.Name()+"/"+provider+"/plugin", "another build", 0o755)
	if pack(t, s, 1) == before {
		t.Error("the provider's old digest was reused")
	}
	cache := snapshot(t, s.inCache(provider))
	check(t, s.Restore(t.Context(), before, "a/b", 1))
	expectContent(t, s.dataDir+"/repos/a/b/1/default/provider/plugin", "provider binary")
	expectFiles(t, s.inCache(provider), cache)
}

// expectRefused checks that a Restore of a/b#1 fails, and changes no files.
func expectRefused(ctx context.Context, t *testing.T, s *Store, digest string, want error) {
	t.Helper()
	all := func() map[string]string {
		files := snapshot(t, filepath.Dir(s.dataDir))
		maps.DeleteFunc(files, func(name, _ string) bool { return strings.Contains(name, "/archives/") })
		return files
	}
	files := all()
	expectError(t, s.Restore(ctx, digest, "a/b", 1), want)
	if got := all(); !maps.Equal(got, files) {
		t.Fatalf("got %q\nwant %q", got, files)
	}
}

func TestRestoreRefuses(t *testing.T) {
	s := planned(t, roomy)
	digest := pack(t, s, 1)
	expectRefused(t.Context(), t, s, pack(t, s, 2), ErrOtherPull)
	expectRefused(t.Context(), t, s, digestOf(nil), fs.ErrNotExist)
	expectRefused(t.Context(), t, s, "../id", fs.ErrNotExist)
	expectRefused(t.Context(), t, s, put(t, s, []byte("no tar file")), ErrDamaged)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	expectRefused(cancelled, t, s, digest, context.Canceled)
	expectError(t, s.Restore(t.Context(), digest, "a/b/2/default", 1), workdir.ErrInsideClone)

	blobs, err := s.Blobs(digest)
	check(t, err)
	check(t, s.cache.Root().RemoveAll(provider))
	check(t, s.root.Root().Remove(blobs[0]))
	expectRefused(t.Context(), t, s, digest, fs.ErrNotExist)
}

func TestDamagedBlobs(t *testing.T) {
	s := planned(t, roomy)
	digest := pack(t, s, 1)
	blobs, err := s.Blobs(digest)
	check(t, err)
	check(t, s.cache.Root().RemoveAll(provider))
	random := testutil.Rand(t)
	for _, blob := range blobs {
		whole, err := s.root.Root().ReadFile(blob)
		check(t, err)
		for i := range 20 {
			data, at := slices.Clone(whole), int(random.Uint32())%len(whole)
			if data[at] ^= 1; i%2 == 0 {
				data = data[:at]
			}
			expectError(t, s.Put(t.Context(), blob, bytes.NewReader(data)), ErrDamaged)
			check(t, s.root.Root().WriteFile(blob, data, 0o600))
			expectRefused(t.Context(), t, s, digest, ErrDamaged)
			if s.Has(blob) {
				t.Fatal("the damaged blob is still stored")
			}
			put(t, s, whole)
		}
	}
	check(t, s.Restore(t.Context(), digest, "a/b", 1))
}

func TestHostileArchives(t *testing.T) {
	dir := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeDir} }
	reg := func(name string) tar.Header { return tar.Header{Name: name, Typeflag: tar.TypeReg} }
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: to}
	}
	build := func(m *manifest, entries ...tar.Header) []byte {
		var data bytes.Buffer
		w := tar.NewWriter(&data)
		if m != nil {
			check(t, m.write(w))
		}
		for _, h := range entries {
			check(t, w.WriteHeader(&h))
		}
		_ = w.Close() // fails after a header without its content
		return data.Bytes()
	}
	s := planned(t, Limits{MaxArchive: 1 << 20, MaxTotal: 1 << 30})
	writeFile(t, s.dataDir+"/repos/a/b/1/3/default/.git/HEAD", "pull request 3 of a/b/1", 0o644)
	m := manifest{Version: formatVersion, Repo: "a/b", Number: 1, DataDir: s.dataDir, PlanDir: s.planDir}
	var many []tar.Header
	for i := range 300 {
		many = append(many, dir(fmt.Sprint("clones/w/", i)))
	}
	for name, tc := range map[string]struct {
		entries []tar.Header
		want    error
	}{
		"parent directory":   {[]tar.Header{reg("clones/../2/default/x")}, ErrDamaged},
		"absolute name":      {[]tar.Header{reg(s.dataDir + "/x")}, ErrDamaged},
		"unknown tree":       {[]tar.Header{reg("provider/x")}, ErrDamaged},
		"absolute link":      {[]tar.Header{link("clones/w/l", s.dataDir), reg("clones/w/l/x")}, ErrDamaged},
		"relative link":      {[]tar.Header{link("clones/w/l", "../../../../../../.."), reg("clones/w/l/a/b/2/default/x")}, ErrDamaged},
		"file over a link":   {[]tar.Header{link("clones/w/l", s.dataDir+"/repos/a/b/2/default/run.sh"), reg("clones/w/l")}, ErrDamaged},
		"hard link":          {[]tar.Header{{Name: "clones/w/l", Typeflag: tar.TypeLink, Linkname: s.dataDir + "/repos/a/b/2/default/run.sh"}}, ErrDamaged},
		"pipe":               {[]tar.Header{{Name: "clones/w/p", Typeflag: tar.TypeFifo}}, ErrDamaged},
		"workspace link":     {[]tar.Header{link("clones/4", "../2")}, ErrDamaged},
		"clone at the top":   {[]tar.Header{dir("clones/.git")}, ErrDamaged},
		"nested repository":  {[]tar.Header{dir("clones/4"), dir("clones/4/w"), dir("clones/4/w/.git")}, ErrDamaged},
		"plan of another":    {[]tar.Header{dir("plans/3"), dir("plans/3/default"), reg("plans/3/default/default.tfplan")}, ErrDamaged},
		"missing content":    {[]tar.Header{{Name: "clones/w/x", Size: 9}}, ErrDamaged},
		"huge file":          {[]tar.Header{{Name: "clones/w/x", Size: 1<<63 - 1}}, ErrFull},
		"many empty entries": {many, ErrFull},
	} {
		t.Run(name, func(t *testing.T) {
			data := build(&m, append([]tar.Header{dir("clones/w"), reg("clones/w/first")}, tc.entries...)...)
			expectRefused(t.Context(), t, s, put(t, s, data), tc.want)
		})
	}
	harmless := put(t, s, build(nil, reg("provider/x")))
	for _, providers := range []map[string]string{
		{"../repos/a/b/9": harmless},
		{"a/b": harmless},
		{"a/b/c/d/e": "../id"},
		{"a/b/c/d/e": put(t, s, build(nil, reg("provider/../../../x")))},
	} {
		m.Providers = providers
		expectRefused(t.Context(), t, s, put(t, s, build(&m, dir("clones/w"), reg("clones/w/first"))), ErrDamaged)
	}
}

func TestLimits(t *testing.T) {
	s := planned(t, Limits{MaxArchive: 100 << 10, MaxTotal: 150 << 10})
	digest := pack(t, s, 1)
	put(t, s, make([]byte, 90<<10))
	used, stored := s.Used(), snapshot(t, s.root.Name())

	writeFile(t, s.dataDir+"/repos/a/b/2/default/big", strings.Repeat("x", 60<<10), 0o600)
	_, err := s.Pack(t.Context(), "a/b", 2)
	expectError(t, err, ErrFull)
	expectError(t, s.Put(t.Context(), digest, bytes.NewReader(make([]byte, 60<<10))), ErrFull)
	s.limits.MaxTotal = 1 << 30
	expectError(t, s.Put(t.Context(), digest, rand.Reader), ErrFull) // endless
	expectError(t, s.Put(t.Context(), digest, io.MultiReader(strings.NewReader("x"), iotest.ErrReader(io.ErrClosedPipe))), io.ErrClosedPipe)
	expectError(t, s.Put(t.Context(), "../x", strings.NewReader("")), ErrDamaged)
	pack(t, s, 1)
	expectFiles(t, s.root.Name(), stored)

	leftovers := []string{s.root.Name() + "/tmp-X", s.cache.Name() + "/.lockcluster/X/f", s.planDir + "/repos/.lockcluster/X/f"}
	for _, name := range leftovers {
		writeFile(t, name, "left by a crash", 0o600)
	}
	if reopened := open(t, s.dataDir, s.planDir, roomy); s.Used() != used || reopened.Used() != used {
		t.Errorf("used %d bytes, then %d, reopened %d", used, s.Used(), reopened.Used())
	}
	for _, name := range leftovers {
		_, err := os.Stat(name)
		expectError(t, err, fs.ErrNotExist)
	}
}

func TestKeep(t *testing.T) {
	s := planned(t, roomy)
	one, two, junk := pack(t, s, 1), pack(t, s, 2), put(t, s, []byte("junk"))
	blobs, err := s.Blobs(one)
	check(t, err)
	age := func() {
		for name := range snapshot(t, s.root.Name()) {
			check(t, os.Chtimes(s.root.Name()+name, time.Time{}, time.Now().Add(-2*grace)))
		}
	}
	expect := func(keep []string, want ...string) {
		t.Helper()
		check(t, s.Keep(keep))
		got := strings.Join(slices.Sorted(maps.Keys(snapshot(t, s.root.Name()))), "")
		if slices.Sort(want); strings.TrimPrefix(got, "/") != strings.Join(want, "/") {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	expect(nil, one, two, junk, blobs[0])
	age()
	s.Has(two)
	expect([]string{one, digestOf(nil)}, one, two, blobs[0])
	expect(nil, two, blobs[0]) // a recent archive keeps its old provider
	age()
	began := time.Now().Add(-2 * grace)
	s.running[&began] = true
	expect(nil, two, blobs[0])
	clear(s.running)
	expect(nil)
	if s.Used() != 0 {
		t.Errorf("%d bytes are used", s.Used())
	}
	transfer(t, s, s, pack(t, s, 1)) // the deleted provider is stored again
}

func TestConcurrentRestoresShareAProvider(t *testing.T) {
	s := planned(t, roomy)
	digests := []string{pack(t, s, 1), pack(t, s, 2)}
	cache := snapshot(t, s.cache.Name())
	check(t, s.cache.Root().RemoveAll(provider))
	var group sync.WaitGroup
	for i, digest := range digests {
		group.Go(func() {
			err := s.Restore(t.Context(), digest, "a/b", i+1)
			_, packErr := s.Pack(t.Context(), "a/b", i+1)
			if err := errors.Join(err, packErr, s.Keep(nil)); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	expectFiles(t, s.cache.Name(), cache)
}

// BenchmarkMemory packs, copies and restores a clone of 100 files. B/op is all that this allocates,
// so it bounds the memory in use.
func BenchmarkMemory(b *testing.B) {
	for _, megabytes := range []int64{50, 500} {
		b.Run(fmt.Sprint(megabytes, "MB"), func(b *testing.B) {
			s, peer := open(b, b.TempDir(), "", roomy), open(b, b.TempDir(), "", roomy)
			for i := range 100 {
				name := fmt.Sprint(s.dataDir, "/repos/a/b/1/default/", i)
				writeFile(b, name, "", 0o600)
				check(b, os.Truncate(name, megabytes*1e4))
			}
			b.SetBytes(megabytes * 1e6)
			b.ReportAllocs()
			for b.Loop() {
				digest := pack(b, s, 1)
				transfer(b, s, peer, digest)
				check(b, s.Restore(b.Context(), digest, "a/b", 1))
			}
		})
	}
}
