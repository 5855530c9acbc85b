package fakeforge

import (
	"fmt"
	"slices"
)

// Pull is a pull request.
type Pull struct {
	Repo   *Repo
	Number int

	head           string
	commits        []string // every head so far
	changed        []string // paths
	comments       []Comment
	labels         []string
	reviews        []object
	closed, merged bool

	failNextRead bool
	readFailure  int // an HTTP status, or 0
	agentReads   int
}

// Comment is a comment on a pull request.
type Comment struct {
	ID     int
	Author string
	Body   string
}

// Open opens a pull request that changes files. Pull requests are numbered from 1.
func (r *Repo) Open(files Files) (*Pull, Event, error) {
	r.forge.mu.Lock()
	defer r.forge.mu.Unlock()
	p := &Pull{Repo: r, Number: len(r.pulls) + 1}
	if err := p.push(baseBranch, files); err != nil {
		return nil, Event{}, err
	}
	r.pulls = append(r.pulls, p)
	return p, p.event(opened), nil
}

// Push adds a commit to the pull request.
func (p *Pull) Push(files Files) (Event, error) {
	defer p.lock()()
	if err := p.push(p.head, files); err != nil {
		return Event{}, err
	}
	return p.event(pushed), nil
}

func (p *Pull) push(parent string, files Files) error {
	if _, err := p.Repo.git("checkout", "--force", "-B", p.branch(), parent); err != nil {
		return err
	}
	head, err := p.Repo.commit(files)
	if err != nil {
		return err
	}
	p.head, p.commits = head, append(p.commits, head)
	for path := range files {
		p.changed = append(p.changed, path)
	}
	slices.Sort(p.changed)
	p.changed = slices.Compact(p.changed)
	_, err = p.Repo.git("update-ref", fmt.Sprintf("refs/pull/%d/head", p.Number), head)
	return err
}

// Comment adds a comment by [Author].
func (p *Pull) Comment(body string) Event {
	defer p.lock()()
	return p.Repo.forge.dialect.commentEvent(p, p.addComment(Author, body))
}

// Retitle returns the event of an edit of the title.
func (p *Pull) Retitle() Event {
	defer p.lock()()
	return p.event(retitled)
}

func (p *Pull) addComment(author, body string) Comment {
	p.Repo.forge.comments++
	comment := Comment{ID: p.Repo.forge.comments, Author: author, Body: body}
	p.comments = append(p.comments, comment)
	return comment
}

// Close closes the pull request without merging it.
func (p *Pull) Close() Event {
	defer p.lock()()
	p.closed = true
	return p.event(closed)
}

// Reopen reopens a pull request that was closed without merging.
func (p *Pull) Reopen() Event {
	defer p.lock()()
	p.closed = false
	return p.event(reopened)
}

// Label adds a label, without an event. Only the GitHub fake shows it.
func (p *Pull) Label(name string) {
	defer p.lock()()
	p.labels = append(p.labels, name)
}

// Approve adds an approving review, without an event. Only GitHub and Gitea show it.
func (p *Pull) Approve() {
	defer p.lock()()
	p.reviews = append(p.reviews, object{"state": "APPROVED", "user": user("reviewer"), "submitted_at": "2026-01-01T00:00:00Z"})
}

// Merge merges the pull request into the base branch. Its side wins a conflict.
func (p *Pull) Merge() (Event, error) {
	defer p.lock()()
	return p.merge()
}

func (p *Pull) merge() (Event, error) {
	if p.closed {
		return Event{}, fmt.Errorf("merge pull request %d: it is closed", p.Number)
	}
	if _, err := p.Repo.git("checkout", "--force", baseBranch); err != nil {
		return Event{}, err
	}
	if _, err := p.Repo.git("merge", "--no-ff", "--no-edit", "--strategy-option=theirs", p.head); err != nil {
		return Event{}, err
	}
	p.closed, p.merged = true, true
	return p.event(merged), nil
}

// Merged reports whether the pull request was merged.
func (p *Pull) Merged() bool {
	defer p.lock()()
	return p.merged
}

// Comments returns all comments, oldest first.
func (p *Pull) Comments() []Comment {
	defer p.lock()()
	return slices.Clone(p.comments)
}

func (p *Pull) lock() (unlock func()) {
	p.Repo.forge.mu.Lock()
	return p.Repo.forge.mu.Unlock
}

func (p *Pull) branch() string { return fmt.Sprint(branchPrefix, p.Number) }

// state selects among a forge's words for the states.
func (p *Pull) state(ifOpen, ifClosed, ifMerged string) string {
	switch {
	case p.merged:
		return ifMerged
	case p.closed:
		return ifClosed
	}
	return ifOpen
}

func (p *Pull) event(a action) Event { return p.Repo.forge.dialect.pullEvent(p, a) }
