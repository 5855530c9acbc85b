package controller

import (
	"fmt"
	"maps"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

// settingNoStore is why a new cluster is not founded: its mode needs a legacy store, and no node has one.
// The leader stores it, so that every node can give the reason.
const settingNoStore = internalPrefix + "no-store"

// storeNeeded returns why a cluster without a legacy store cannot follow the settings of a node, empty if it can.
// Ignoring the mode would grant locks that are held in the store that was left out.
func storeNeeded(node string, settings map[string]string) string {
	if bridge.Decode(settings).Disabled { // the mode that would count once it is enabled
		settings = maps.Clone(settings)
		delete(settings, "enhanced-locking.enabled")
	}
	mode := bridge.Effective(settings, bridge.Site{}).Mode
	if mode == lockcluster.ModeEnhanced {
		return ""
	}
	return fmt.Sprintf("no lock is granted: mode %s needs a legacy store, and no node has one: restart one node with --legacy-boltdb FILE "+
		"or all nodes with --legacy-redis URL, or remove the mode from the settings of node %s and restart it", mode, node)
}

// noStore returns an [lockcluster.ErrRefused] while a new cluster waits for the legacy store that its mode needs.
func (c *Controller) noStore() error {
	if c.isFounded() || c.cfg.Attached != nil { // with this node's store the reason is out of date
		return nil
	}
	if why := c.setting(settingNoStore); why != "" {
		return fmt.Errorf("%w: %s", lockcluster.ErrRefused, why)
	}
	return nil
}

// CheckStore returns why a new cluster refuses every lock: its mode needs a legacy store, and no node has one. It does no I/O.
func (c *Controller) CheckStore() error { return c.noStore() }

// refuseWithoutStore publishes why the cluster cannot be founded, and returns that as an error.
func (t *term) refuseWithoutStore(why string) error {
	if t.c.setting(settingNoStore) != why {
		if err := t.store(t.ctx, map[string]string{settingNoStore: why}); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: %s", lockcluster.ErrRefused, why)
}
