package backends

import (
	"context"

	"github.com/lockcluster/lockcluster"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Bad is an alias.
//
// Deprecated: Use [UnreadableRecord].
type Bad = UnreadableRecord

// Settle is an alias.
//
// Deprecated: Use [AssignToken].
type Settle = AssignToken

// ErrFenced is an alias.
//
// Deprecated: Use [lockcluster.ErrFenced].
var ErrFenced = lockcluster.ErrFenced

// ErrOtherStore is an alias.
//
// Deprecated: Use [lockcluster.ErrOtherStore].
var ErrOtherStore = lockcluster.ErrOtherStore

// ErrUnavailable is an alias.
//
// Deprecated: Use [lockcluster.ErrLegacyUnavailable].
var ErrUnavailable = lockcluster.ErrLegacyUnavailable

// WithSettle calls [WithAssignToken].
//
// Deprecated: Use [WithAssignToken].
func WithSettle(ctx context.Context, settle Settle) context.Context {
	return WithAssignToken(ctx, settle)
}

// Identified is the part of [Backend] that marks a store.
//
// Deprecated: Use [Backend].
type Identified interface {
	Identity(ctx context.Context) (Identity, error)
	Adopt(ctx context.Context, f Fence, c Claim) error
}

// Inspector is the part of [Backend] that lists unreadable records.
//
// Deprecated: Use [Backend].
type Inspector interface {
	Unreadable(ctx context.Context) ([]Bad, error)
}
