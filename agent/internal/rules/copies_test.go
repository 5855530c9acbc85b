package rules_test

import (
	"testing"
	"time"
)

// Deleted files come back for a command that needs or keeps a plan, but not for one that replaces all plans.
func TestDeletedFilesAreRestored(t *testing.T) {
	for comment, restored := range map[string]bool{"apply -d x": true, "plan -d x": true, "plan": false, "unlock": false} {
		t.Run(comment, func(t *testing.T) {
			s := busy(t)
			p := s.planned("x", "y")
			clear(s.a.files(p).plans)
			s.say(p, comment)
			s.within(time.Minute, "delivery", func() bool { return len(s.a.commandsOf(p)) > 0 })
			if got := s.a.files(p).plans["y"] != nil; got != restored {
				t.Errorf("restored: %t", got)
			}
			s.settle(p)
		})
	}
}

// A copy that its running holder has lost is made again.
func TestDeletedCopyIsReplaced(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	for _, r := range s.replicas[1:] {
		clear(r.archives)
	}
	s.run(2 * time.Minute)
	s.a.kill()
	s.expect(p)
}

// A copy that cannot be confirmed no longer counts, but its archive stays in use.
func TestUnconfirmedCopyHasNoHolder(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	digest := p.state.Seal.Digest
	s.within(2*time.Minute, "no holder", func() bool {
		for _, r := range s.replicas[1:] { // registered, but unreachable
			r.heard, r.resumes = s.now, s.now.Add(time.Minute)
		}
		return p.state.Seal.Holder == ""
	})
	if p.state.Seal.Digest != digest {
		t.Errorf("seal: %+v", p.state.Seal)
	}
}
