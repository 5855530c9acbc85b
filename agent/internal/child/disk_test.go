package child

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func openDisk(t *testing.T, s Settings) *Disk {
	t.Helper()
	d, err := OpenDisk(t.Context(), s, slog.New(slog.DiscardHandler))
	check(t, err)
	t.Cleanup(func() { _ = d.Close() })
	return d
}

// expectRefusal shortens the wait for a lock and checks that OpenDisk fails.
func expectRefusal(t *testing.T, lock *dirLock, s Settings, want string) {
	t.Helper()
	defer func(wait time.Duration) { lock.wait = wait }(lock.wait)
	lock.wait = pollInterval
	if _, err := OpenDisk(t.Context(), s, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, want %q", err, want)
	}
}

// onLog calls a function for each log line.
type onLog func()

func (f onLog) Write(p []byte) (int, error) { f(); return len(p), nil }

func TestDiskBelongsToOneAgent(t *testing.T) {
	s := Settings{DataDir: t.TempDir() + "/new", PlanDir: t.TempDir()}
	first := openDisk(t, s)
	ids := first.IDs()
	if len(ids) != 2 || ids[0] == ids[1] {
		t.Fatalf("IDs: %q", ids)
	}
	expectRefusal(t, &agentLock, Settings{DataDir: s.DataDir}, s.DataDir+" is in use by another agent")
	expectRefusal(t, &agentLock, Settings{DataDir: t.TempDir(), PlanDir: s.PlanDir}, s.PlanDir+" is in use by another agent")

	second, err := OpenDisk(context.Background(), s, slog.New(slog.NewTextHandler(onLog(func() { _ = first.Close() }), nil)))
	check(t, err)
	defer second.Close()
	if !slices.Equal(second.IDs(), ids) {
		t.Errorf("IDs changed from %q to %q", ids, second.IDs())
	}
	if second.HasBoltDB() {
		t.Error("found a missing atlantis.db")
	}
	writeFile(t, s.DataDir+"/atlantis.db", "")
	if !second.HasBoltDB() {
		t.Error("missed atlantis.db")
	}
}

func TestPlanDirMayBeAnAliasOfDataDir(t *testing.T) {
	s := Settings{DataDir: t.TempDir(), PlanDir: t.TempDir() + "/link"}
	check(t, os.Symlink(s.DataDir, s.PlanDir))
	if ids := openDisk(t, s).IDs(); len(ids) != 1 {
		t.Fatalf("IDs: %q", ids)
	}
}

func TestRemoveDeletesOnePullRequest(t *testing.T) {
	s := Settings{DataDir: t.TempDir(), PlanDir: t.TempDir()}
	d := openDisk(t, s)
	outside := writeFile(t, t.TempDir()+"/1/default/file", "")
	clones := []string{"a/b/1/default", "a/b/1/7", "a/b/1/2/default", "a/b/1/sub/3/default", "a/b/11/default"}
	for _, clone := range clones {
		writeFile(t, filepath.Join(s.DataDir, "repos", clone, ".git/HEAD"), "")
		writeFile(t, filepath.Join(s.DataDir, "repos", clone, "5/module/.git/HEAD"), "")
		writeFile(t, filepath.Join(s.PlanDir, "repos", clone, "5/x.tfplan"), "")
	}
	orphanPlan := writeFile(t, s.PlanDir+"/repos/a/b/1/unclonedworkspace/x.tfplan", "")
	check(t, os.Symlink(filepath.Join(outside, "../../.."), s.DataDir+"/repos/a/link"))
	check(t, d.Mark("a/b", 1, "old"))
	check(t, d.Mark("a/b", 1, "one"))
	check(t, d.Mark("c/d", 9, "nine"))
	expectPulls := func(want ...string) {
		t.Helper()
		pulls, err := d.Pulls()
		check(t, err)
		var got []string
		for _, p := range pulls {
			got = append(got, strings.TrimSpace(p.Dir()+" "+d.Marked(p.Repo, p.Number)))
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	expectPulls("a/b/1 one", "a/b/11", "a/b/1/2", "a/b/1/sub/3", "c/d/9 nine")

	for _, repo := range []string{"", "a", "a/../a/b", "../x", "/a/b", "a//b", "a/b/", "a/.git", "a/link"} {
		if d.Remove(repo, 1) == nil {
			t.Errorf("Remove(%q) succeeded", repo)
		}
	}
	check(t, d.Remove("a/b/11/default", 5)) // inside a clone
	check(t, d.Remove("a/b/1", 7))          // a workspace of a/b#1
	check(t, d.Remove("no/such", 1))
	expectFiles := func(gone int) {
		t.Helper()
		for i, clone := range clones {
			for _, file := range []string{s.DataDir + "/repos/" + clone + "/5/module", s.PlanDir + "/repos/" + clone + "/5/x.tfplan"} {
				if _, err := os.Stat(file); (err != nil) != (i < gone) {
					t.Fatalf("%s: %v", file, err)
				}
			}
		}
	}
	expectFiles(0)
	check(t, d.Remove("a/b", 1))
	expectFiles(2)
	if _, err := os.Stat(orphanPlan); err == nil {
		t.Error("a plan without a clone is left")
	}
	_, err := os.Stat(outside)
	check(t, err)
	expectPulls("a/b/11", "a/b/1/2", "a/b/1/sub/3", "c/d/9 nine")
}

func TestHeads(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	s := Settings{DataDir: t.TempDir()}
	d := openDisk(t, s)
	clone := filepath.Dir(writeFile(t, s.DataDir+"/repos/a/b/1/default/file", ""))
	git := func(args string) string {
		t.Helper()
		cmd := exec.Command("git", strings.Fields("-c user.name=a -c user.email=a@example.com "+args)...)
		cmd.Dir, cmd.Env = clone, []string{"GIT_CONFIG_NOSYSTEM=1"}
		out, err := cmd.Output()
		check(t, err)
		return strings.TrimSpace(string(out))
	}
	expect := func(want string) {
		t.Helper()
		if got, err := d.Heads("a/b", 1); err != nil || !slices.Equal(got, []string{want}) {
			t.Fatalf("got %q, %v; want %s", got, err, want)
		}
	}
	git("init -b main")
	git("commit --allow-empty -m base")
	git("checkout -b feature/x")
	git("commit --allow-empty -m change")
	head := git("rev-parse HEAD")
	expect(head)
	git("pack-refs --all")
	expect(head)
	git("checkout --detach")
	expect(head)

	d.merge = true
	if _, err := d.Heads("a/b", 1); err == nil {
		t.Error("a commit with one parent passed for a merge checkout")
	}
	git("checkout main")
	git("merge --no-ff -m atlantis-merge feature/x")
	expect(head)
}
