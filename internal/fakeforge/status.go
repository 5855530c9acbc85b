package fakeforge

import (
	"encoding/json"
	"net/http"
	"time"
)

// CommitStatus is a check on a commit, such as atlantis/apply. Only the GitHub fake records them.
type CommitStatus struct {
	Context, State, Description string

	commit string
}

// DelayStatuses makes GitHub take that long to accept each commit status.
func (f *Forge) DelayStatuses(d time.Duration) { f.statusDelay.Store(int64(d)) }

func (f *Forge) serveStatus(w http.ResponseWriter, r *http.Request) {
	time.Sleep(time.Duration(f.statusDelay.Load()))
	f.api(func(c call) (any, error) { return object{}, c.setStatus() }).ServeHTTP(w, r)
}

// setStatus adds the commit status in the request's body.
func (c call) setStatus() error {
	status := CommitStatus{commit: c.commit}
	if err := json.Unmarshal(c.body, &status); err != nil {
		return err
	}
	c.repo.statuses = append(c.repo.statuses, status)
	return nil
}

// Status returns the head commit's latest status with that context, or the zero value.
func (p *Pull) Status(context string) (latest CommitStatus) {
	defer p.lock()()
	for _, status := range p.Repo.statuses {
		if status.commit == p.head && status.Context == context {
			latest = status
		}
	}
	return latest
}
