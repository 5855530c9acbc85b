package agent_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// journalScript is the only step of plan and apply, in the place of Terraform. It appends what it does to the
// journal, and then waits if the step is held.
const journalScript = `dir=${0%/*} project=${PWD##*/}
id=$(printf %s "$COMMENT_ARGS" | tr -d '\\')
if [ "$1" = plan ]; then
  read -r _ version <main.tf
  plan=$version.$$
  echo "$plan" >"$PLANFILE"
else
  read -r plan <"$PLANFILE" || exit 1
fi
echo "$1 $project $plan ${id:--} $REPLICA" >>"$dir/journal"
if mv "$dir/hold-$1-$project" "$dir/held" 2>/dev/null; then
  while [ -e "$dir/held" ]; do sleep 0.1; done
fi
if [ "$1" = apply ]; then
  rm "$PLANFILE"
  echo "applied $project $plan" >>"$dir/journal"
fi
echo "$1 step finished"
`

// busyUsers is the number of users who give commands during each disturbance.
const busyUsers = 3

// workload is users who work on pull requests through a round-robin proxy before two replicas. Automerge is on.
// With LOCKCLUSTER_AGENT_CARRY=1 the data directories have the same path, so plans are carried instead of made again.
type workload struct {
	*fleet
	admin    agent.Admin
	dir      string // of the journal and the holds
	rand     *rand.Rand
	users    []*developer
	started  []*replica // including those that have exited
	commands atomic.Int64
}

// developer works on one pull request, which changes two projects of its own.
type developer struct {
	*workload
	pull     *fakeforge.Pull
	projects []string
	version  int
	sent     []sentEvent
}

func newWorkload(t *testing.T, c *securedCluster, pulls int) *workload {
	t.Helper()
	w := &workload{dir: t.TempDir(), rand: testutil.Rand(t), admin: agent.NewAdmin(c.client, "")}
	config := "version: 3\nautomerge: true\nprojects:\n"
	var projects []string
	for i := range pulls {
		u := &developer{workload: w, projects: []string{fmt.Sprint("x", i+1), fmt.Sprint("y", i+1)}}
		w.users, projects = append(w.users, u), append(projects, u.projects...)
	}
	for _, project := range projects {
		config += "- {dir: " + project + ", workflow: journal}\n"
	}
	config += fmt.Sprintf("workflows:\n  journal:\n    plan: {steps: [run: sh %[1]s plan]}\n    apply: {steps: [run: sh %[1]s apply]}\n", w.path("step"))
	w.fleet = c.fleet(t, atlantistest.Options{Projects: projects, Files: fakeforge.Files{"atlantis.yaml": config}})
	w.wrap = func(name string) ([]string, string) { return []string{"env"}, w.DataDir(name) }
	if os.Getenv("LOCKCLUSTER_AGENT_CARRY") != "" {
		w.onEqualPaths()
	}
	place := w.wrap // its prefix ends in arguments of env
	w.wrap = func(name string) ([]string, string) {
		prefix, dataDir := place(name)
		return append(prefix, "REPLICA="+name), dataDir
	}
	w.must(os.WriteFile(w.path("step"), []byte(journalScript), 0o600))
	t.Cleanup(func() {
		w.release()
		if t.Failed() {
			w.keepEvidence(t.ArtifactDir())
		}
	})
	w.boot("a")
	w.boot("b")
	w.SendTo(roundRobin(t, w.started[0].URL, w.started[1].URL))
	for _, u := range w.users {
		var event fakeforge.Event
		var err error
		u.pull, event, err = w.Repo.Open(u.edit())
		w.must(err)
		w.must(u.exchange(sentEvent{Event: event, version: u.version}))
	}
	return w
}

// roundRobin starts a proxy without health checks, and returns its URL. It tries the next backend if one does not answer.
func roundRobin(t *testing.T, backends ...string) string {
	t.Helper()
	var turn atomic.Int64
	client := &http.Client{Timeout: 3 * time.Second, Transport: httpClient.Transport}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		first := int(turn.Add(1))
		for i := range backends {
			req, _ := http.NewRequestWithContext(r.Context(), r.Method, backends[(first+i)%len(backends)]+r.URL.Path, bytes.NewReader(body))
			req.Header = r.Header
			if resp, err := client.Do(req); err == nil {
				w.WriteHeader(resp.StatusCode)
				_, _ = io.Copy(w, resp.Body)
				_ = resp.Body.Close()
				return
			}
		}
		w.WriteHeader(http.StatusBadGateway)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

func (w *workload) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *workload) path(name string) string { return filepath.Join(w.dir, name) }

func (w *workload) boot(name string) { w.started = append(w.started, w.start(name)) }

// note appends a line to the journal.
func (w *workload) note(words ...string) {
	file, err := os.OpenFile(w.path("journal"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = file.WriteString(strings.Join(words, " ") + "\n")
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		w.t.Error(err)
	}
}

func (w *workload) holding() bool {
	_, err := os.Stat(w.path("held"))
	return err == nil
}

// release lets a held step continue.
func (w *workload) release() { _ = os.Remove(w.path("held")) }

// poll is [testutil.WaitFor] for any goroutine.
func (w *workload) poll(what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	for !done() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}

// open returns the users whose pull requests are not merged, in random order.
func (w *workload) open() []*developer {
	users := slices.DeleteFunc(slices.Clone(w.users), func(u *developer) bool { return u.pull.Merged() })
	w.rand.Shuffle(len(users), func(i, j int) { users[i], users[j] = users[j], users[i] })
	return users
}

// during has some of the users give commands until disturb has returned, and until total have been given in the test.
func (w *workload) during(users []*developer, total int, disturb func()) {
	w.t.Helper()
	var over atomic.Bool
	var group sync.WaitGroup
	for _, u := range users[:min(len(users), busyUsers)] {
		random := rand.New(rand.NewPCG(w.rand.Uint64(), 0))
		group.Go(func() {
			for !w.t.Failed() && (!over.Load() || int(w.commands.Load()) < total) {
				if err := u.act(random.IntN(10), over.Load); err != nil {
					w.t.Errorf("#%d: %v", u.pull.Number, err)
				}
				time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond) // reads the reply
			}
		})
	}
	func() {
		defer group.Wait()
		defer over.Store(true)
		disturb()
		w.WaitIdle()
		w.note("resumed")
	}()
	if w.t.Failed() {
		w.t.FailNow()
	}
}

// act gives one command. It never applies the second project, so nothing may be merged.
func (u *developer) act(choice int, recovered func() bool) error {
	switch {
	case choice < 3:
		return u.exchange(u.comment("plan"))
	case choice < 6:
		event, err := u.pull.Push(u.edit())
		if err != nil {
			return err
		}
		return u.exchange(sentEvent{Event: event, version: u.version})
	case choice < 7:
		return u.exchange(u.comment("unlock"))
	}
	if err := u.exchange(u.comment("apply -d " + u.projects[0])); err != nil {
		return err
	}
	state, err := u.settled()
	if state.State == agent.StateApplyUnknown { // a running apply cannot be fenced: the notice says to check first
		return u.poll("the end of the disturbance", recovered)
	}
	return err
}

func (u *developer) edit() fakeforge.Files {
	u.version++
	files := fakeforge.Files{}
	for _, project := range u.projects {
		files[project+"/main.tf"] = fmt.Sprintf("# %d\n", u.version)
	}
	return files
}

// comment returns a command. A plan or apply carries an id, which the step writes to the journal.
func (u *developer) comment(command string) sentEvent {
	e := sentEvent{version: u.version, command: command}
	if command != "unlock" {
		e.id = fmt.Sprintf("c%dn%d", u.pull.Number, len(u.sent))
		command += " -- " + e.id
	}
	e.Event = u.pull.Comment("atlantis " + command)
	return e
}

// deliver sends an event until it is acknowledged, as with "Redeliver". It returns a test for a reply.
func (u *developer) deliver(e sentEvent) (replied func() bool, err error) {
	e.comments = len(u.pull.Comments())
	u.sent = append(u.sent, e)
	u.commands.Add(1)
	return func() bool { return len(u.repliesAfter(e.comments)) > 0 },
		u.poll("an acknowledgement", func() bool { return u.Forge.Send(u.t.Context(), u.Forge.Webhook(), e.Event).Err == nil })
}

// exchange delivers an event and waits for the next reply.
func (u *developer) exchange(e sentEvent) error {
	replied, err := u.deliver(e)
	if err != nil {
		return err
	}
	return u.poll(fmt.Sprintf("a reply on #%d to %q (delivery %s)", u.pull.Number, e.command, e.ID), replied)
}

// repliesAfter omits the notices that say that a command may still run.
func (u *developer) repliesAfter(comments int) (replies []string) {
	for _, c := range u.pull.Comments()[comments:] {
		if c.Author == fakeforge.Bot && !strings.Contains(c.Body, textWaiting) && !strings.Contains(c.Body, textUnconfirmed) {
			replies = append(replies, c.Body)
		}
	}
	return replies
}

// plannedAfter reports whether a plan was posted after that many comments.
func (u *developer) plannedAfter(comments int) bool {
	return slices.ContainsFunc(u.repliesAfter(comments), func(reply string) bool { return strings.Contains(reply, "plan step finished") })
}

// awaitState waits for a state of the pull request. It is the zero value if the agents have forgotten it.
func (u *developer) awaitState(what string, wanted func(agent.Pull) bool) (found agent.Pull, err error) {
	err = u.poll(what+" on #"+strconv.Itoa(u.pull.Number), func() bool {
		pulls, err := u.admin.Pulls(u.t.Context())
		pulls, found = inRepo(atlantistest.RepoName, pulls), agent.Pull{}
		if i := slices.IndexFunc(pulls, func(p agent.Pull) bool { return p.Pull == u.pull.Number }); i >= 0 {
			found = pulls[i]
		}
		return err == nil && wanted(found)
	})
	if err != nil {
		err = fmt.Errorf("%w: %+v", err, found)
	}
	return found, err
}

// atRest reports whether nothing runs or is about to run for a pull request.
func atRest(p agent.Pull) bool {
	return p.State != agent.StateBusy && p.Inbox == 0 && !strings.HasPrefix(p.Reason, "will be planned")
}

func (u *developer) settled() (agent.Pull, error) {
	return u.awaitState("the end of all commands", atRest)
}

// repeat calls try until it succeeds. A command may fail while the cluster or the machine is slow.
func (u *developer) repeat(what string, try func() bool) {
	u.t.Helper()
	for tries := 1; !try(); tries++ {
		if tries == 5 {
			u.t.Fatalf("#%d was not %s in %d attempts", u.pull.Number, what, tries)
		}
	}
}

// plan plans both projects and returns the owner.
func (u *developer) plan() (owner *replica) {
	u.t.Helper()
	u.repeat("planned", func() bool {
		comments := len(u.pull.Comments())
		u.must(u.exchange(u.comment("plan")))
		state, err := u.settled()
		u.must(err)
		owner = u.replica(state.Owner)
		return state.State == agent.StateReady && u.plannedAfter(comments) || u.pull.Merged()
	})
	return owner
}

// hold stops the next run of a step in the first project, until [workload.release].
func (u *developer) hold(step string) {
	u.t.Helper()
	u.must(os.WriteFile(u.path("hold-"+step+"-"+u.projects[0]), nil, 0o600))
}

// merge applies the plans, and plans again if that does not merge the pull request.
func (u *developer) merge() {
	u.t.Helper()
	u.repeat("merged", func() bool {
		if state, err := u.settled(); !u.pull.Merged() && (err != nil || state.State != agent.StateReady) {
			u.must(err)
			u.plan()
		}
		if !u.pull.Merged() {
			u.must(u.exchange(u.comment("apply")))
			_, err := u.settled()
			u.must(err)
			u.WaitIdle()
		}
		if !u.pull.Merged() {
			u.plan()
		}
		return u.pull.Merged()
	})
}

// finish merges all pull requests, waits until nothing is left of them, and returns the history.
func (w *workload) finish() history {
	w.t.Helper()
	for _, u := range w.open() {
		u.merge()
	}
	testutil.WaitFor(w.t, patience, func() error {
		acknowledged := map[string]bool{}
		for _, d := range slices.Backward(w.Forge.Deliveries()) {
			if !acknowledged[d.Event.ID] && d.Err != nil { // the event of a merge is sent only once
				w.Forge.Send(w.t.Context(), w.Forge.Webhook(), d.Event)
			}
			acknowledged[d.Event.ID] = true
		}
		pulls, err := w.admin.Pulls(w.t.Context())
		locks, lockErr := w.replica("a").Locks()
		if pulls = inRepo(atlantistest.RepoName, pulls); len(pulls)+len(locks) > 0 {
			return fmt.Errorf("left after all merges: pull requests %+v, locks %q", pulls, locks)
		}
		return errors.Join(err, lockErr)
	})
	return w.history()
}

func (w *workload) history() history {
	journal, _ := os.ReadFile(w.path("journal"))
	h := history{journal: string(journal)}
	for _, r := range w.started {
		h.logs += r.Output()
	}
	for _, u := range w.users {
		h.pulls = append(h.pulls, pullHistory{u.projects, u.version, u.pull.Merged(), u.sent, u.pull.Comments()})
	}
	return h
}

// keepEvidence writes the history to a directory, which "go test -artifacts" keeps.
func (w *workload) keepEvidence(dir string) {
	w.users = slices.DeleteFunc(w.users, func(u *developer) bool { return u.pull == nil })
	h := w.history()
	var comments strings.Builder
	for i, p := range h.pulls {
		for _, c := range p.comments {
			fmt.Fprintf(&comments, "#%d %s: %q\n", i+1, c.Author, c.Body)
		}
	}
	for name, text := range map[string]string{"journal": h.journal, "replicas.log": h.logs, "comments": comments.String()} {
		_ = os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)
	}
}
