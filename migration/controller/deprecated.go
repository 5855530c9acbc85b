package controller

import (
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Names of release cbb9c9f, kept so that its programs compile.

// ErrRefused is an alias.
//
// Deprecated: Use [lockcluster.ErrRefused].
var ErrRefused = lockcluster.ErrRefused

// Leader calls [Node.Leader].
//
// Deprecated: Use [Node.Leader].
func (c *Controller) Leader() (id, grpcAddr string) {
	return c.node.Leader()
}

// StaleView calls [Node.StaleView].
//
// Deprecated: Use [Node.StaleView].
func (c *Controller) StaleView() (view *state.View, age time.Duration) {
	return c.node.StaleView()
}
