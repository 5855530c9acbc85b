package report

import (
	"github.com/lockcluster/lockcluster/compat/health"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Point is an alias.
//
// Deprecated: Use [health.Point].
type Point = health.Point
