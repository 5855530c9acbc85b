package fakeforge

// Commit adds a commit to the base branch, without an event.
func (r *Repo) Commit(files Files) error {
	r.forge.mu.Lock()
	defer r.forge.mu.Unlock()
	if _, err := r.git("checkout", "--force", baseBranch); err != nil {
		return err
	}
	_, err := r.commit(files)
	return err
}

// Head returns the pull request's newest commit.
func (p *Pull) Head() string {
	defer p.lock()()
	return p.head
}
