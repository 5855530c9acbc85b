package controller

import (
	"context"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// MigrationController is an alias of [Controller].
type MigrationController = Controller

// Route returns the system that would decide req now; it takes no lock. In mode gradual a held
// lock stays with its system, and a free one is routed by the canary rules and the percentage.
//
// A switch can outdate the result at once. Send requests through [Controller.Do], which routes
// by the same rules and is fenced against a switch.
func (c *Controller) Route(ctx context.Context, req lockcluster.Acquire) (lockcluster.System, error) {
	if err := command.Validate(req); err != nil {
		return 0, err
	}
	if !c.isFounded() {
		if err := c.awaitFounded(ctx); err != nil {
			return 0, err
		}
	}
	var m lockcluster.Migration
	if err := c.node.Read(ctx, func(r state.Reader, _ uint64) { m = state.GetMigration(r) }); err != nil {
		return 0, err
	}
	system := m.Decides(req.Key.Namespace)
	if system == 0 {
		system, _ = c.assignedTo(&m, req)
	}
	return system, nil
}
