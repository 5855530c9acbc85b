package owner

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

// Unmarked returns the pull requests whose files an Atlantis has left without an agent.
func Unmarked(disk *child.Disk) ([]child.Pull, error) {
	all, err := disk.Pulls()
	return slices.DeleteFunc(all, func(p child.Pull) bool { return disk.Marked(p.Repo, p.Number) != "" }), err
}

// Adopt takes the unmarked pull requests that have no owner and whose commit and locks match their status, with
// their plans. The replica must be registered, and [Manager.Run] must not run yet.
func (m *Manager) Adopt(ctx context.Context) error {
	unmarked, err := Unmarked(m.Disk)
	if err != nil || len(unmarked) == 0 {
		return err
	}
	statuses, err := m.Store.Statuses(ctx)
	if err != nil {
		return err
	}
	if len(statuses) == 0 && m.Disk.HasBoltDB() { // serving would grant the locks in that file a second time
		return fmt.Errorf("--adopt: the cluster has no status of the %d pull requests in the data directory: "+
			"run \"lockcluster import --from boltdb:%s\" first, or remove --adopt if none of them is open",
			len(unmarked), filepath.Join(m.Settings.DataDir, "atlantis.db"))
	}
	adopted := 0
	for _, id := range m.adoptionOrder(statuses) {
		if !slices.Contains(unmarked, child.Pull{Repo: id.Repo, Number: id.Number}) || m.Disk.Marked(id.Repo, id.Number) != "" {
			continue
		}
		obstacle, err := m.adopt(ctx, id, statuses[id])
		if err != nil {
			return fmt.Errorf("adopt %s: %w", id, err)
		}
		if obstacle != "" {
			m.Log.Warn("not adopted: the pull request needs a new plan", "repo", id.Repo, "pull", id.Number, "reason", obstacle)
		} else {
			adopted++
		}
	}
	m.Log.Info("adopted pull requests with their plans", "adopted", adopted, "in_data_directory", len(unmarked))
	return nil
}

// adoptionOrder lists the statuses that an apply reads before those under an alias.
func (m *Manager) adoptionOrder(statuses map[ledger.PullID]ledger.Status) []ledger.PullID {
	var first, rest []ledger.PullID
	for id := range statuses {
		if id == id.AtAPI(m.Settings.Forges) {
			first = append(first, id)
		} else {
			rest = append(rest, id)
		}
	}
	return append(first, rest...)
}

func (m *Manager) adopt(ctx context.Context, id ledger.PullID, status ledger.Status) (obstacle string, err error) {
	decoded := status.Decoded()
	heads, unreadable := m.Disk.Heads(id.Repo, id.Number)
	if unreadable != nil {
		return fmt.Sprintf("its clones cannot be read: %v", unreadable), nil
	}
	if len(heads) == 0 || slices.ContainsFunc(heads, func(head string) bool { return !sameCommit(head, decoded.Pull.HeadCommit) }) {
		return "its clones are not at the commit of its status", nil
	}
	unlocked := func(p compat.ProjectStatus) bool {
		return ledger.HasPlan(p) && status.Lock(m.Store.KeyOf(id, p)) == nil
	}
	if slices.ContainsFunc(decoded.Projects, unlocked) {
		return "it does not hold the lock of every plan", nil
	}
	stored, err := m.Store.Propose(ctx, m.Settings.Forges, id)
	if err != nil || stored != id {
		return "it has had an owner under another host name", err
	}
	fence, err := m.Store.Claim(ctx, id, ledger.Owner{}, m.Self)
	if err != nil || fence.Revision == 0 {
		return "it has had an owner", err
	}
	// Bind each plan to its lock, as if it had been written through the agent.
	err = m.Store.ChangeStatus(ctx, fence, id, func(old ledger.Status) []byte {
		value, _ := pullstatus.Write(old.Stored, old.Shown(), old.Locks)
		return value
	})
	if err == nil {
		status, err = m.Store.Status(ctx, id)
	}
	state := ledger.State{Generation: rand.Text()}
	if err == nil {
		_, err = m.Store.Save(ctx, fence, &state)
	}
	if err != nil {
		return "", err
	}
	return "", m.Disk.Mark(id.Repo, id.Number, rules.MarkOf(&state, status))
}

// sameCommit allows for Bitbucket Cloud, which abbreviates commits.
func sameCommit(full, stored string) bool {
	return stored != "" && len(full) >= len(stored) && full[:len(stored)] == stored
}
