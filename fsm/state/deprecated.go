package state

import (
	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Validate calls [command.Validate].
//
// Deprecated: Use [command.Validate].
func Validate(req lockcluster.Request) error {
	return command.Validate(req)
}
