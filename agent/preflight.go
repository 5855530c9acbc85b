package agent

import (
	"context"
	"errors"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// searchTimeout allows for finding Atlantis's process behind a wrapper.
const searchTimeout = 3 * time.Second

// enroll refuses a new replica of another installation, which would run this one's commands.
func (r *replica) enroll(ctx context.Context, store *ledger.Store) error {
	var id, differences string
	err := awaitCluster(ctx, r.Log, func() (err error) {
		id, differences, err = store.Enroll(ctx, r.settings.Identity, func(id string) bool { return r.ForceJoin || r.membership.RanIn(id) })
		return err
	})
	if errors.Is(err, ledger.ErrOtherInstallation) {
		return invalid("join namespace %q: %w: give each installation its own --namespace, or add --force-join if this is the same one", store.Namespace, err)
	} else if err != nil {
		return err
	}
	if differences != "" {
		r.Log.Warn("this replica's settings differ from the namespace's: two installations would run each other's commands, so give each its own --namespace",
			"namespace", store.Namespace, "differences", differences)
	}
	if err := r.membership.Set(id); err != nil {
		r.Log.Warn("could not record the installation in the data directory: a changed setting may need --force-join", "error", err)
	}
	return nil
}

// checkAtlantis returns the version of the Atlantis that has just started, or why the agent cannot work with it.
func (r *replica) checkAtlantis(ctx context.Context, status child.Status) (version string, err error) {
	if err := status.CheckVersion(); err != nil {
		return "", err
	}
	search, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	for !r.process.Visible() {
		if !ledger.Sleep(search, startPoll) {
			r.Log.Warn("cannot see Atlantis's processes: while it is busy, commands wait 30 s for each other and no plan is copied or moved: " +
				"run the agent on Linux, with /proc and as Atlantis's user")
			break
		}
	}
	version = r.process.Version(status)
	if !child.Tested(version) {
		r.Log.Warn("this version of Atlantis is untested: run \"make differential\" with it, as docs/ATLANTIS-VERSIONS.md describes",
			"version", version, "tested", child.TestedVersion)
	}
	changed, err := r.process.CheckWrapper()
	if len(changed) > 0 {
		r.Log.Warn("a wrapper changes settings that the agent also needs", "settings", changed, "remedy", child.WrapperAdvice)
	}
	return version, errors.Join(err, r.atlantis.CheckWebhooks(ctx, r.settings.Forges))
}
