package fakeforge

import "encoding/json"

// CommitStatus is a check on a commit, such as atlantis/apply. Only the GitHub fake records them.
type CommitStatus struct {
	Context, State, Description string

	commit string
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
