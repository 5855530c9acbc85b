package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// A new cluster serves nobody before it is known whether one of its nodes has a
// legacy system: a lock that the enhanced system granted meanwhile could be held
// in the legacy one. The leader asks the nodes, and that it has is kept for ever.
// Later a configuration attaches a legacy system only to a cluster that holds
// nothing and never had one; else that takes an administrator.
const (
	settingFounded = internalPrefix + "founded"
	// settingConfigured says how far a new cluster has taken over the settings of its nodes: begun, when they are stored, and
	// done, when the migration state follows them. A founded cluster without it had none to take over, and takes none later.
	settingConfigured = internalPrefix + "configured"
	configuredBegun   = "begun"
	configuredDone    = "true"
	// foundPatience is how long the leader of a new cluster waits for the answer of a node, and for all until it says so.
	foundPatience = 3 * time.Second
)

func (c *Controller) setting(name string) (value string) {
	c.node.StaleRead(func(r state.Reader, _ uint64) { value = state.GetSetting(r, name) })
	return value
}

func (c *Controller) isFounded() bool {
	if c.founded.Load() {
		return true
	}
	if c.setting(settingFounded) == "" {
		return false
	}
	c.founded.Store(true)
	return true
}

func (c *Controller) awaitFounded(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.cfg.RequestTimeout)
		defer cancel()
	}
	for !c.isFounded() {
		if err := c.noStore(); err != nil {
			return err
		}
		if !c.sleep(ctx, retryPause) {
			return fmt.Errorf("%w: the cluster is new and not founded yet", lockcluster.ErrNoLeader)
		}
	}
	return nil
}

// foundCluster asks the nodes of a new cluster for a legacy system. The caller is
// alone. It reports whether the cluster is founded.
func (t *term) foundCluster() bool {
	if t.c.isFounded() {
		return true
	}
	founder, err := t.askNodes()
	if err == nil && founder == nil {
		return t.markFounded(t.ctx) == nil
	}
	if err == nil {
		err = t.found(t.ctx, founder)
	}
	if err != nil {
		t.warn("the cluster cannot be founded yet", err)
		return false
	}
	return true
}

// askNodes returns the legacy system and the settings that the nodes of a new cluster were started with, both of
// the same node if one has both. It waits for all nodes: the locks may be in the file of one that cannot be reached. It
// returns nil for a cluster that has served before, or that a backup was restored into.
func (t *term) askNodes() (*attachRequest, error) {
	founder := &attachRequest{}
	for until := time.Now().Add(foundPatience); ; {
		view, _ := t.c.node.StaleView()
		if len(state.Namespaces(view)) > 0 || t.c.Migration().Mode != lockcluster.ModeEnhanced {
			return nil, nil
		}
		asked, noStore := 0, ""
		for id, addr := range t.c.nodes() {
			a := t.c.askAttached(t.ctx, id, addr)
			if a == nil {
				continue
			}
			asked++
			noStore = max(noStore, storeNeeded(id, a.Settings)) // the same one in any order
			if a.Kind != "" && len(a.Settings) > 0 {
				return a, nil
			}
			if a.Kind != "" {
				founder.Kind, founder.Host, founder.Namespace = a.Kind, a.Host, a.Namespace
			}
			if len(a.Settings) > 0 {
				founder.Settings = a.Settings
			}
		}
		if size := t.c.node.Size(); asked >= size {
			if founder.Kind == "" && noStore != "" {
				return nil, t.refuseWithoutStore(noStore)
			}
			return founder, nil
		} else if time.Now().After(until) {
			t.c.log.Warn("the new cluster waits for all nodes to say whether they have a legacy system", "have_said", asked, "nodes", size,
				"advice", "let this node reach the gRPC ports of the others, or remove a node that is gone")
			until = time.Now().Add(time.Minute)
		}
		if !t.c.sleep(t.ctx, dutyPause) {
			return nil, context.Canceled
		}
	}
}

// found begins a new cluster with what its nodes were started with.
func (t *term) found(ctx context.Context, a *attachRequest) error {
	if len(a.Settings) > 0 && t.c.setting(settingConfigured) == "" {
		settings := t.usable(a.Settings, bridge.Site{Legacy: a.Kind, Nodes: t.c.node.Size()})
		settings[settingConfigured] = configuredBegun
		if err := t.store(ctx, settings); err != nil {
			return err
		}
	}
	if a.Kind != "" {
		return t.attach(ctx, a)
	}
	if !t.configure() {
		return fmt.Errorf("%w: its settings are not stored", lockcluster.ErrNotReady)
	}
	return t.markFounded(ctx)
}

// allHave returns an error if a cluster that serves would stop for a legacy system that
// cannot be used: a file that its node cannot open, or a Redis that some nodes could not use as
// the leader, because they are started again one by one. A new cluster waits for its legacy system.
func (t *term) allHave(ctx context.Context, a *attachRequest) error {
	view, _ := t.c.node.StaleView()
	if !t.c.isFounded() || len(state.Namespaces(view)) > 0 { // which the log refuses
		return nil
	}
	if lack := t.c.lackOf(ctx, a); lack != "" {
		return fmt.Errorf("%w: %s", lockcluster.ErrLegacyUnavailable, lack)
	}
	if a.Host == "" {
		return nil
	}
	_, err := t.c.legacy.identity(ctx, &lockcluster.Migration{Legacy: a.Kind, LegacyHost: a.Host, Namespace: a.Namespace})
	if err == nil || errors.Is(err, lockcluster.ErrFollowed) {
		return nil
	}
	return fmt.Errorf("node %s cannot use its file, and the cluster goes on without it until it can; check the path, its permissions, "+
		"and what the systemd unit hides (ProtectHome, ReadWritePaths): %w", a.Host, err)
}

// lackOf says that some nodes could not decide with the legacy system of a; empty if all
// could. Each reaches a Redis by its own settings.
func (c *Controller) lackOf(ctx context.Context, a *attachRequest) string {
	if a.Host != "" {
		return ""
	}
	all := []*attachRequest{c.attached()}
	for _, addr := range c.node.OtherAddresses() {
		all = append(all, c.askAttached(ctx, "", addr))
	}
	have, size := 0, c.node.Size()
	for _, other := range all {
		if other != nil && other.Kind == a.Kind && other.Namespace == a.Namespace {
			have++
		}
	}
	if have >= size {
		return ""
	}
	return fmt.Sprintf("%d of %d nodes were started with it, and no other can decide when it leads: start them with it, too", have, size)
}

func (t *term) markFounded(ctx context.Context) error {
	return t.store(ctx, map[string]string{settingFounded: "true", settingNoStore: ""})
}

// nodes returns the gRPC addresses of the nodes that have registered.
func (c *Controller) nodes() map[string]string {
	out := map[string]string{}
	c.node.StaleRead(func(r state.Reader, _ uint64) {
		state.Nodes(r, func(n lockcluster.RegisterNode) bool {
			out[n.NodeID] = n.GRPCAddr
			return true
		})
	})
	return out
}

// askAttached returns the legacy system of a node, without a kind if it has
// none; nil if the node does not answer.
func (c *Controller) askAttached(ctx context.Context, id, addr string) *attachRequest {
	if id == c.cfg.NodeID {
		return c.attached()
	}
	if addr == c.node.Address(c.cfg.NodeID) {
		return nil // it has not said its own, and this node would answer
	}
	ctx, cancel := context.WithTimeout(ctx, foundPatience)
	defer cancel()
	a, err := c.at(addr).Attached(ctx, &emptypb.Empty{})
	if err != nil {
		return nil
	}
	return &attachRequest{Kind: a.GetKind(), Host: a.GetHost(), Namespace: a.GetNamespace(), Settings: a.GetSettings()}
}

// attach lets a legacy system decide in a cluster that holds nothing and never had one.
func (t *term) attach(ctx context.Context, a *attachRequest) error {
	m := t.c.Migration()
	if a.Kind != "" && m.Mode == lockcluster.ModeEnhanced && m.Legacy == "" {
		if !m.ChangedAt.IsZero() {
			// It had one, and was told to let it go: its locks are old.
			return fmt.Errorf("%w: the cluster was detached from a legacy system before", lockcluster.ErrRefused)
		}
		if err := t.allHave(ctx, a); err != nil {
			return err
		}
		next := lockcluster.Migration{
			Mode: lockcluster.ModeLegacy, Active: lockcluster.SystemLegacy, Legacy: a.Kind, LegacyHost: a.Host, Namespace: a.Namespace,
			Reason: "a node was configured with a legacy system",
		}
		m, err := t.propose(ctx, lockcluster.SetMigration{ExpectedEpoch: m.Epoch, IfEmpty: true, Next: next})
		if err != nil {
			return err
		}
		t.c.log.Info("the legacy system was attached", "kind", a.Kind, "host", a.Host, "namespace", a.Namespace, "epoch", m.Epoch)
		t.ready.Store(false)
		if err := t.markFounded(ctx); err != nil {
			t.takeOverAgain()
			return err
		}
		if err := t.reconcileAttached(ctx, &m); err != nil {
			t.warn("this node cannot decide yet", err)
			t.spawn(func() { t.reconcileAgain(0) })
		} else {
			t.decideAgain(0)
		}
	}
	return nil
}

// configure makes the migration state follow the settings that a new cluster began with, once, and reports false if
// that is to be tried again. The legacy system must be usable: a mode that is only stored would be reached by a later,
// unrelated change of a setting. The caller is alone.
func (t *term) configure() bool {
	m := t.c.Migration()
	if t.c.setting(settingConfigured) != configuredBegun || m.Legacy != "" && !t.ready.Load() && !t.follows() {
		return true // the caller goes on as long as this leader does not decide
	}
	ctx, cancel := context.WithTimeout(t.ctx, ChangeTimeout)
	defer cancel()
	given, site := t.settings(), bridge.Site{Legacy: m.Legacy, Nodes: t.c.node.Size()}
	settings := t.usable(given, site) // the legacy system may have come or gone since they were stored
	err := t.follow(ctx, &m, settings, site, "the settings that the cluster was started with")
	if errors.Is(err, lockcluster.ErrRefused) { // for good: it must not happen by itself when the reason has gone
		t.c.log.Warn("the mode in the configuration is left out", "err", err, "advice", "when that is mended: lockcluster cluster mode")
		m = t.c.Migration()
		maps.Copy(settings, bridge.ChangesTo(&m, settings))
		err = nil
	}
	if err == nil {
		for name := range given {
			if _, ok := settings[name]; !ok {
				settings[name] = ""
			}
		}
		settings[settingConfigured] = configuredDone
		err = t.store(ctx, settings)
	}
	if err != nil {
		t.warn("the mode in the configuration has no effect yet", err)
	}
	return err == nil
}

// usable returns the settings without those that this cluster cannot follow, which a node
// cannot know when it starts: for example an automatic rollback, where no
// node has a legacy system.
func (t *term) usable(given map[string]string, site bridge.Site) map[string]string {
	settings := maps.Clone(given)
	for {
		values, _ := bridge.FromSettings(settings)
		var problems bridge.Problems
		if !errors.As(bridge.Check(values, site), &problems) {
			return settings
		}
		for _, p := range problems {
			t.c.log.Warn("a setting of the configuration is left out: this cluster cannot follow it", "setting", p.Name, "reason", p.Text)
			delete(settings, p.Name)
		}
	}
}
