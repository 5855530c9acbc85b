package fakeforge

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

// CommitStatus is a check on a commit, such as atlantis/apply. Its state is in GitHub's words on every forge.
type CommitStatus struct {
	Context, State, Description string
	Time                        time.Time // when the forge accepted it

	commit string // Bitbucket Cloud abbreviates it
}

var githubStates = map[string]string{
	"running": "pending", "INPROGRESS": "pending", "succeeded": "success", "SUCCESSFUL": "success", "failed": "failure", "FAILED": "failure",
}

// DelayStatuses makes the forge take that long to accept each commit status.
func (f *Forge) DelayStatuses(d time.Duration) { f.statusDelay.Store(int64(d)) }

func (f *Forge) serveStatus(w http.ResponseWriter, r *http.Request) {
	time.Sleep(time.Duration(f.statusDelay.Load()))
	f.statusHold.Load().serve(w, r, f.api(func(c call) (any, error) { return object{}, c.setStatus() }))
}

// setStatus adds the commit status in the request's body.
func (c call) setStatus() error {
	status, err := c.repo.forge.dialect.parseStatus(c)
	if err != nil {
		return err
	}
	status.State, status.Time = cmp.Or(githubStates[status.State], status.State), time.Now()
	c.repo.statuses = append(c.repo.statuses, status)
	return nil
}

// Statuses returns the head commit's statuses with that context, oldest first.
func (p *Pull) Statuses(context string) (history []CommitStatus) {
	defer p.lock()()
	for _, status := range p.Repo.statuses {
		if strings.HasPrefix(p.head, status.commit) && status.Context == context {
			history = append(history, status)
		}
	}
	return history
}

// Checks returns the head commit's last status of each context, sorted by context.
func (p *Pull) Checks() []CommitStatus {
	defer p.lock()()
	last := map[string]CommitStatus{}
	for _, status := range p.Repo.statuses {
		if strings.HasPrefix(p.head, status.commit) {
			last[status.Context] = status
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b CommitStatus) int { return cmp.Compare(a.Context, b.Context) })
}

// Status returns the last of [Pull.Statuses], or the zero value.
func (p *Pull) Status(context string) CommitStatus {
	history := p.Statuses(context)
	if len(history) == 0 {
		return CommitStatus{}
	}
	return history[len(history)-1]
}
