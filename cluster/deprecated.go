package cluster

import (
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
)

// Names of release cbb9c9f, kept so that its programs compile.

// DataDirError is an alias.
//
// Deprecated: Use [storage.DirError].
type DataDirError = storage.DirError

// OfflineInfo is an alias.
//
// Deprecated: Use [storage.OfflineInfo].
type OfflineInfo = storage.OfflineInfo

// Stores is an alias.
//
// Deprecated: Use [storage.Stores].
type Stores = storage.Stores

// LogStoreWAL is an alias.
//
// Deprecated: Use [storage.WAL].
const LogStoreWAL = storage.WAL

// LogStoreBoltDB is an alias.
//
// Deprecated: Use [storage.BoltDB].
const LogStoreBoltDB = storage.BoltDB

// HaltError is an alias.
//
// Deprecated: Use [halt.Error].
type HaltError = halt.Error

// ErrDiverged is an alias.
//
// Deprecated: Use [halt.ErrDiverged].
var ErrDiverged = halt.ErrDiverged

// ErrRemoved is an alias.
//
// Deprecated: Use [halt.ErrRemoved].
var ErrRemoved = halt.ErrRemoved

// ErrRestart is an alias.
//
// Deprecated: Use [halt.ErrRestart].
var ErrRestart = halt.ErrRestart

// ErrStorage is an alias.
//
// Deprecated: Use [halt.ErrStorage].
var ErrStorage = halt.ErrStorage

// ErrStuck is an alias.
//
// Deprecated: Use [halt.ErrStuck].
var ErrStuck = halt.ErrStuck

// ExitCodeDiverged is an alias.
//
// Deprecated: Use [halt.ExitCodeDiverged].
const ExitCodeDiverged = halt.ExitCodeDiverged

// ExitCodeRemoved is an alias.
//
// Deprecated: Use [halt.ExitCodeRemoved].
const ExitCodeRemoved = halt.ExitCodeRemoved

// ExitCodeRestart is an alias.
//
// Deprecated: Use [halt.ExitCodeRestart].
const ExitCodeRestart = halt.ExitCodeRestart

// ExitCodeStorage is an alias.
//
// Deprecated: Use [halt.ExitCodeStorage].
const ExitCodeStorage = halt.ExitCodeStorage

// ExitCodeStuck is an alias.
//
// Deprecated: Use [halt.ExitCodeStuck].
const ExitCodeStuck = halt.ExitCodeStuck

// ExitCode calls [halt.ExitCode].
//
// Deprecated: Use [halt.ExitCode].
func ExitCode(err error) int {
	return halt.ExitCode(err)
}
