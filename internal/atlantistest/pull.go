package atlantistest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Pull is a pull request. Its methods fail the test if a webhook is not acknowledged; to handle
// that, or to choose a URL, take the event from Forge and use [fakeforge.Forge.Send]. One goroutine
// at a time may use it.
type Pull struct {
	Number int
	Forge  *fakeforge.Pull

	rig      *Rig
	versions map[string]string // of each changed project, at the head commit
	read     map[int]bool      // the ids of the replies that were returned
}

// Open opens a pull request that changes projects. Atlantis plans them by itself.
func (r *Rig) Open(projects ...string) *Pull {
	r.t.Helper()
	p := &Pull{rig: r, versions: map[string]string{}, read: map[int]bool{}}
	pull, event, err := r.Repo.Open(p.edit(projects))
	r.check(err)
	p.Number, p.Forge = pull.Number, pull
	r.mu.Lock()
	r.pulls = append(r.pulls, p)
	r.mu.Unlock()
	return p.send(event)
}

// edit returns new versions of projects.
func (p *Pull) edit(projects []string) fakeforge.Files {
	p.rig.mu.Lock()
	defer p.rig.mu.Unlock()
	p.rig.commits++
	files := fakeforge.Files{}
	for _, project := range projects {
		p.versions[project] = fmt.Sprintf("v%d", p.rig.commits)
		files[project+"/main.tf"] = mainTF(p.versions[project])
	}
	return files
}

// Change names the pull request's current change to a project, as PROJECT@VERSION. Every commit
// in a rig has a version of its own.
func (p *Pull) Change(project string) string { return project + "@" + p.versions[project] }

// Push adds a commit that changes projects.
func (p *Pull) Push(projects ...string) *Pull {
	p.rig.t.Helper()
	event, err := p.Forge.Push(p.edit(projects))
	p.rig.check(err)
	return p.send(event)
}

// Comment comments on the pull request.
func (p *Pull) Comment(body string) *Pull {
	p.rig.t.Helper()
	return p.send(p.Forge.Comment(body))
}

// Close closes the pull request without merging it.
func (p *Pull) Close() *Pull {
	p.rig.t.Helper()
	return p.send(p.Forge.Close())
}

// Reopen reopens the pull request. On GitHub, Atlantis does not plan it by itself.
func (p *Pull) Reopen() *Pull {
	p.rig.t.Helper()
	return p.send(p.Forge.Reopen())
}

func (p *Pull) send(event fakeforge.Event) *Pull {
	p.rig.t.Helper()
	p.rig.check(p.rig.Forge.Send(p.rig.t.Context(), p.rig.Forge.Webhook(), event).Err)
	return p
}

// NoticeHeading starts each comment that an agent posts itself.
const NoticeHeading = "**lockcluster**\n\n"

// Unread returns the replies of Atlantis and the agents that no other method has returned, oldest first.
func (p *Pull) Unread() []fakeforge.Comment {
	return slices.DeleteFunc(p.Forge.Comments(), func(c fakeforge.Comment) bool { return c.Author != fakeforge.Bot || p.read[c.ID] })
}

// next waits for an unread reply with that prefix, and fails the test unless the oldest one contains all texts.
func (p *Pull) next(prefix string, texts ...string) (reply string) {
	p.rig.t.Helper()
	testutil.WaitFor(p.rig.t, patience, func() error {
		for _, c := range p.Unread() {
			if strings.HasPrefix(c.Body, prefix) {
				reply, p.read[c.ID] = c.Body, true
				return nil
			}
		}
		return fmt.Errorf("no new reply on #%d", p.Number)
	})
	for _, text := range texts {
		if !strings.Contains(reply, text) {
			p.rig.t.Fatalf("the reply on #%d lacks %q:\n%s", p.Number, text, reply)
		}
	}
	return reply
}

// Reply waits for the next comment of Atlantis or an agent, and returns it. Atlantis comments before
// it stores the pull status, so the command may still be running.
func (p *Pull) Reply() string {
	p.rig.t.Helper()
	return p.next("")
}

// Expect waits for the next reply and for [Rig.WaitIdle], and returns the reply. It fails the test
// unless the reply contains all texts.
func (p *Pull) Expect(texts ...string) string {
	p.rig.t.Helper()
	reply := p.next("", texts...)
	p.rig.WaitIdle()
	return reply
}

// ExpectNotice waits for an agent's next comment, which must contain all texts, and returns it. Agents
// post in the background, so comments of Atlantis may overtake it; those stay unread.
func (p *Pull) ExpectNotice(texts ...string) string {
	p.rig.t.Helper()
	return p.next(NoticeHeading, texts...)
}

// SkipTo reads replies until one contains the text, and waits for [Rig.WaitIdle].
func (p *Pull) SkipTo(text string) {
	p.rig.t.Helper()
	for found := false; !found; {
		found = strings.Contains(p.Reply(), text)
	}
	p.rig.WaitIdle()
}

// ExpectMerged waits until the pull request is merged.
func (p *Pull) ExpectMerged() {
	p.rig.t.Helper()
	testutil.WaitFor(p.rig.t, patience, p.Forge.Merged)
}

// ExpectUnmerged waits for [Rig.WaitIdle] and fails the test if the pull request is merged.
func (p *Pull) ExpectUnmerged() {
	p.rig.t.Helper()
	p.rig.WaitIdle()
	if p.Forge.Merged() {
		p.rig.t.Fatalf("#%d was merged; applied: %q", p.Number, p.rig.Ran(Apply))
	}
}
