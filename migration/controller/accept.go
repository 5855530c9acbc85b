package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// acceptable reports whether the store that is there is another one than the
// attached, so that a person may accept it, and its ids. If the node that has the
// attached file is lost, it is the file of another node, which m names from then on.
func (t *term) acceptable(ctx context.Context, m *lockcluster.Migration, req *lockcluster.ModeRequest) (ids []string, ok bool, err error) {
	id, err := t.c.legacy.identity(ctx, m)
	if errors.Is(err, lockcluster.ErrLegacyUnavailable) {
		id, err = t.c.legacy.identity(ctx, m) // the first try may have found that the store has to be opened again
	}
	known := t.c.setting(settingStoreID)
	claim, there := t.c.storeClaim()
	switch {
	case errors.Is(err, lockcluster.ErrFollowed):
		// Its id is read when it is taken; --force says that it does not matter.
		return []string{backends.AnyStore}, known == "" && req.Force && req.Mode == m.Mode.String(), nil
	case err != nil:
		if ids, err = t.elsewhere(ctx, m, req); err != nil {
			return nil, false, fmt.Errorf("%w: the legacy system cannot be reached: %w", lockcluster.ErrRefused, err)
		}
		return ids, true, nil
	case len(id.IDs) == 1 && (id.IDs[0] == known || there && id.IDs[0] == claim.ID):
		return nil, false, nil
	}
	return id.IDs, true, nil
}

// elsewhere returns the ids of the file that another node was started with, and makes
// that node the host of the legacy system in m. The error is why the attached file is not
// there, or why the other one cannot take its place.
func (t *term) elsewhere(ctx context.Context, m *lockcluster.Migration, req *lockcluster.ModeRequest) ([]string, error) {
	short, cancel := context.WithTimeout(ctx, legacyTimeout)
	defer cancel()
	lost := t.checkAgain(short, m)
	switch {
	case lost == nil:
		return nil, errors.New("it was away for a moment; try again")
	case m.LegacyHost == "" || isThere(lost):
		return nil, lost
	case req.Kind != m.Legacy || req.Namespace != m.Namespace || req.Host == m.LegacyHost:
		return nil, fmt.Errorf("%w; if node %s is lost, %s", lost, m.LegacyHost, adviceMove(m))
	}
	next := *m
	next.LegacyHost = req.Host
	id, err := t.c.legacy.identity(ctx, &next)
	if err != nil {
		return nil, fmt.Errorf("%w; nor can the file of node %s take its place: %w", lost, req.Host, err)
	}
	*m = next
	return id.IDs, nil
}

// adviceMove says how another node takes the place of a lost legacy host.
func adviceMove(m *lockcluster.Migration) string {
	authority := lockcluster.SystemLegacy
	if m.Decides(m.Namespace) == lockcluster.SystemEnhanced {
		authority = lockcluster.SystemEnhanced
	}
	return fmt.Sprintf("put a copy of its file on another node, start that with --legacy-boltdb, then accept the copy: lockcluster cluster mode %s --authority %s", m.Mode, authority)
}

// accept makes the store that is there the attached one, by a person's word.
// Whose records count is --authority: the store's as they are, or the cluster's
// copy, which is written into it. The epoch is raised first, so that whatever was
// sent to the store before is refused.
func (t *term) accept(ctx context.Context, m *lockcluster.Migration, req *lockcluster.ModeRequest, ids []string, res *lockcluster.ModeResult) error {
	authority, err := lockcluster.ParseSystem(req.Authority)
	if err == nil {
		err = mayAccept(m, req.Mode, authority)
	}
	if err != nil {
		return err
	}
	if err := t.showAccepted(ctx, m, authority, res); err != nil || req.DryRun {
		return err
	}
	if !req.Force && (res.Lost > 0 || m.Mode == lockcluster.ModeLegacy) {
		return fmt.Errorf("%w: %s; look at it with --dry-run, then repeat with --force", lockcluster.ErrRefused, res.Notes[0])
	}
	mirror := m.Decides(m.Namespace) == lockcluster.SystemEnhanced
	if !mirror {
		t.takeOverAgain() // nobody decides until both are reconciled
	}
	next := *m
	next.Reason = "another legacy store was accepted, by --authority " + authority.String()
	if req.Reason != "" {
		next.Reason += ": " + req.Reason
	}
	if authority == lockcluster.SystemEnhanced && m.LegacyHost != t.c.Migration().LegacyHost {
		// The file on the other node may be an old copy of the lost one, with its id. Until the claim says that
		// it is to be written anew, it must not count as the right one.
		if err := t.store(ctx, map[string]string{settingStoreID: noStoreID}); err != nil {
			return err
		}
	}
	after, err := t.setMigration(ctx, m.Epoch, next)
	if err != nil {
		return err
	}
	res.Epoch = after.Epoch
	t.c.step("accept")
	claim := storeClaim{Claim: backends.Claim{ID: backends.NewStoreID(), Over: ids}, Restore: authority == lockcluster.SystemEnhanced && !mirror}
	if err := t.claimAccepted(ctx, &after, claim); err != nil {
		return err
	}
	t.c.log.Warn("another legacy store is accepted", "authority", authority.String(), "epoch", after.Epoch, "differences", res.Differences,
		"lost", res.Lost, "was", ids, "id", claim.ID, "reason", req.Reason)
	if mirror {
		err = t.claimAttached(ctx, &after)
		t.c.changed.addAll()
		return err
	}
	if err := t.reconcile(ctx, &after); err != nil && !errors.Is(err, lockcluster.ErrFollowed) {
		return fmt.Errorf("the store was accepted, and is brought up as soon as that can be done: %w", err)
	}
	return nil
}

func mayAccept(m *lockcluster.Migration, mode string, authority lockcluster.System) error {
	switch {
	case mode != m.Mode.String():
		return fmt.Errorf("%w: the legacy store is another one than was attached; accept it in the present mode (%s) before you go to another", lockcluster.ErrRefused, m.Mode)
	case authority == lockcluster.SystemEnhanced && m.Mode == lockcluster.ModeLegacy:
		return fmt.Errorf("%w: in mode legacy the cluster has no copy of the store; bring the right one back, or accept what is there by --authority legacy", lockcluster.ErrRefused)
	case authority == lockcluster.SystemLegacy && m.Decides(m.Namespace) == lockcluster.SystemEnhanced:
		return fmt.Errorf("%w: the enhanced system decides and the store is its mirror: --authority enhanced writes it anew", lockcluster.ErrRefused)
	}
	return nil
}

// claimAccepted writes the claim of an accepted store down. Until it was carried
// out no store is the right one.
func (t *term) claimAccepted(ctx context.Context, m *lockcluster.Migration, claim storeClaim) error {
	if err := t.adoptFence(ctx, m); err != nil {
		return err
	}
	more := map[string]string{}
	if t.c.setting(settingStoreID) == "" {
		more[settingStoreID] = noStoreID
	}
	return t.claimStore(ctx, claim, more)
}

// showAccepted says what the acceptance of the present store does.
func (t *term) showAccepted(ctx context.Context, m *lockcluster.Migration, authority lockcluster.System, res *lockcluster.ModeResult) error {
	there, err := t.c.legacy.whole(backends.WithStore(ctx, backends.AnyStore), m)
	if err != nil {
		return fmt.Errorf("%w: the legacy store cannot be read: %w", lockcluster.ErrRefused, err)
	}
	mine, _ := t.c.node.StaleView()
	_, records := state.ContentDigest(there, m.Namespace)
	note := ""
	switch {
	case m.Mode == lockcluster.ModeLegacy && t.c.setting(settingStoreID) == "":
		note = fmt.Sprintf("the %d records that the store has count; another cluster has attached it before: make sure that none works with it any more", records)
	case m.Mode == lockcluster.ModeLegacy:
		note = fmt.Sprintf("the %d records that the store has now count; what the attached one held is lost, and the cluster has no copy of it", records)
	case authority == lockcluster.SystemLegacy:
		b := difference(there, mine, m.Namespace)
		lost := b.lost(mine)
		if m.Mode == lockcluster.ModeGradual { // the enhanced system's own stay
			lost = slices.DeleteFunc(lost, func(ref lockcluster.RecordRef) bool {
				assigned, _ := systemOf(mine, m, ref)
				return assigned != lockcluster.SystemLegacy
			})
		}
		res.Differences, res.Lost = b.size(), len(lost)
		note = fmt.Sprintf("the %d records that the store has now count; %d of the cluster's copy are lost%s", records, res.Lost, listed(mine, lost))
	default:
		b := difference(withoutForeign(mine, m), there, m.Namespace)
		res.Differences, res.Lost = b.size(), len(b.deletes)
		note = fmt.Sprintf("the cluster's copy is written into the store: %d records change, %d of them are removed there%s", res.Differences, res.Lost, listed(there, b.deletes))
		if m.Decides(m.Namespace) == lockcluster.SystemLegacy {
			note += "; what was decided in the last moments before the store was lost may be missing"
		}
	}
	if was := t.c.Migration().LegacyHost; was != m.LegacyHost {
		note = fmt.Sprintf("node %s cannot be reached, and the file of node %s takes the place of its: %s", was, m.LegacyHost, note)
	}
	res.Notes = append(res.Notes, note)
	return nil
}
