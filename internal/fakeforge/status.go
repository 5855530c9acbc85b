package fakeforge

import (
	"encoding/json"
	"net/http"
	"time"
)

// CommitStatus is a check on a commit, such as atlantis/apply.
type CommitStatus struct {
	Context, State, Description string
	Time                        time.Time // when the forge accepted it

	commit string
}

// DelayStatuses makes the forge take that long to accept each commit status.
func (f *Forge) DelayStatuses(d time.Duration) { f.statusDelay.Store(int64(d)) }

func (f *Forge) serveStatus(w http.ResponseWriter, r *http.Request) {
	time.Sleep(time.Duration(f.statusDelay.Load()))
	f.statusHold.Load().serve(w, r, f.api(func(c call) (any, error) { return object{}, c.setStatus() }))
}

// setStatus adds the commit status in the request's body.
func (c call) setStatus() error {
	status := CommitStatus{Time: time.Now(), commit: c.commit}
	if err := json.Unmarshal(c.body, &status); err != nil {
		return err
	}
	c.repo.statuses = append(c.repo.statuses, status)
	return nil
}

// Statuses returns the head commit's statuses with that context, oldest first.
func (p *Pull) Statuses(context string) (history []CommitStatus) {
	defer p.lock()()
	for _, status := range p.Repo.statuses {
		if status.commit == p.head && status.Context == context {
			history = append(history, status)
		}
	}
	return history
}

// Status returns the last of [Pull.Statuses], or the zero value.
func (p *Pull) Status(context string) CommitStatus {
	history := p.Statuses(context)
	if len(history) == 0 {
		return CommitStatus{}
	}
	return history[len(history)-1]
}
