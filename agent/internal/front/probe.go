package front

import (
	"context"
	"strconv"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// probe is a lock that exists only in the listing by which Atlantis unlocks a pull request. That listing names no pull
// request, and one without locks sends nothing else. So the GET of its probe is the only sign that Atlantis executes
// its unlock, and has not declined it.
type probe struct {
	unknownKey
	front *Front
	id    ledger.PullID
}

func (f *Front) probes() (probes []probe) {
	if f.Owners != nil {
		for _, id := range f.Owners.Probing() {
			probes = append(probes, probe{front: f, id: id})
		}
	}
	return probes
}

func (k probe) lock() lockcluster.Lock {
	key := lockcluster.Key{Repo: k.id.Repo, Path: ".lockcluster-queue-" + strconv.Itoa(k.id.Number), Workspace: forge.DefaultWorkspace}
	return lockcluster.Lock{Key: key, Owner: k.id.Owner()}
}

func (k probe) get(context.Context) (reply, error) {
	p, err := k.front.pull(k.id)
	if err == nil {
		p.Unlocked()
	}
	return replyNull, err
}
