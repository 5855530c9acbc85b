package rules

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

const (
	// copyPause follows when no replica has taken a copy.
	copyPause = 30 * time.Second
	// confirmInterval bounds how long a copy counts after something has deleted it.
	confirmInterval = time.Minute
)

// copier keeps a copy of a pull request's plans on another replica.
type copier struct {
	mark      string                 // of the files, if they need a copy
	planned   []compat.ProjectStatus // the projects whose plans they hold
	to        string                 // the process that a copy is being made for
	confirmAt time.Time              // when the holder is asked again; a handover resets it, because a dead process stays registered
	failed    []string
	retryAt   time.Time // until then the failed processes are not offered a copy
}

// MarkOf identifies the files that belong to a state. Any command changes the generation. The status revision and
// the lock tokens reveal a command that went on after it was taken for finished. It is a stored format.
func MarkOf(state *ledger.State, status ledger.Status) string {
	sum := sha256.New()
	_, _ = fmt.Fprintln(sum, state.Generation, status.Revision)
	for i := range status.Locks {
		_, _ = fmt.Fprintln(sum, status.Locks[i].Token)
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// markFiles records which state the files belong to, and offers them for a copy. Atlantis needs the clone even
// without a plan: it fails an apply that finds none.
func (p *Pull) markFiles(s Status) {
	mark := MarkOf(&p.State, s.Status)
	p.do(Mark{mark})
	if s.Stored == nil {
		mark = ""
	}
	if mark != p.copier.mark {
		p.stopCopy()
		p.copier = copier{mark: mark}
	}
	p.copier.planned = slices.DeleteFunc(slices.Clone(s.Projects), func(project compat.ProjectStatus) bool { return !ledger.HasPlan(project) })
}

// repairFor brings back deleted files before a command voids their seal. It does not if the command replaces all
// plans: deleting a clone and planning again is how operators get rid of a broken one.
func (p *Pull) repairFor(cmd ledger.Command) {
	kept := slices.ContainsFunc(p.copier.planned, func(project compat.ProjectStatus) bool { return !isPlan(cmd) || !selects(cmd, project) })
	if kept && p.State.Seal.Mark == p.copier.mark && !is(nameStray, forge.Unlock, ledger.NameClose)(cmd) {
		p.do(Repair{p.State.Seal.Digest})
	}
}

func (p *Pull) stopCopy() {
	if p.copier.to != "" {
		p.copier.to = ""
		p.do(StopCopy{})
	}
}

// missingCopy returns the copy to make now. It has no holder if none is needed or possible.
func (p *Pull) missingCopy() ledger.Seal {
	c, old := &p.copier, p.State.Seal
	candidates := slices.DeleteFunc(slices.Clone(p.view.Holders), func(boot string) bool { return slices.Contains(c.failed, boot) })
	if c.mark == "" || len(candidates) == 0 {
		return ledger.Seal{}
	}
	seal := ledger.Seal{Mark: c.mark, Holder: candidates[p.Fence.Pull.Number%len(candidates)]}
	if old.Mark == c.mark {
		seal.Digest = old.Digest
	}
	if slices.Contains(candidates, old.Holder) {
		seal.Holder = old.Holder
	}
	if seal == old && p.now.Before(c.confirmAt) {
		return ledger.Seal{}
	}
	return seal
}

func (p *Pull) copyFiles() {
	if p.Phase != Idle && p.Phase != Leaving || p.copier.to != "" {
		return
	}
	if p.Phase == Idle && p.now.After(p.copier.retryAt) {
		p.copier.failed = nil
	}
	if seal := p.missingCopy(); seal.Holder != "" {
		p.copier.to = seal.Holder
		p.do(Copy{seal})
	}
}

// apply stores the seal. A failed copy is no error: the pull request goes on without one.
func (e Copied) apply(p *Pull) {
	old := p.State.Seal
	switch c := &p.copier; {
	case e.Seal.Holder != c.to || e.Seal.Mark != c.mark: // it was stopped
	case e.Seal.Digest == "":
		c.to, c.failed, c.retryAt = "", append(c.failed, c.to), p.now.Add(copyPause)
		if old.Holder == e.Seal.Holder {
			p.State.Seal.Holder = ""
		}
	default:
		c.to, c.confirmAt, p.State.Seal = "", p.now.Add(confirmInterval), e.Seal
	}
	if p.State.Seal != old {
		p.save()
	}
}
