package rpc

import (
	"context"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Client is an alias.
//
// Deprecated: Use [client.Client].
type Client = client.Client

// ClientConfig is an alias.
//
// Deprecated: Use [client.Config].
type ClientConfig = client.Config

// LockFilter is an alias.
//
// Deprecated: Use [client.LockFilter].
type LockFilter = client.LockFilter

// ReadInfo is an alias.
//
// Deprecated: Use [client.ReadInfo].
type ReadInfo = client.ReadInfo

// ReadOption is an alias.
//
// Deprecated: Use [client.ReadOption].
type ReadOption = client.ReadOption

// OutcomeUnknownError is an alias.
//
// Deprecated: Use [client.OutcomeUnknownError].
type OutcomeUnknownError = client.OutcomeUnknownError

// UnansweredError is an alias.
//
// Deprecated: Use [client.UnansweredError].
type UnansweredError = client.UnansweredError

// ClusterStatus is an alias.
//
// Deprecated: Use [lockcluster.ClusterStatus].
type ClusterStatus = lockcluster.ClusterStatus

// MemberStatus is an alias.
//
// Deprecated: Use [lockcluster.MemberStatus].
type MemberStatus = lockcluster.MemberStatus

// RestoreInfo is an alias.
//
// Deprecated: Use [lockcluster.RestoreInfo].
type RestoreInfo = lockcluster.RestoreInfo

// ErrRefused is an alias.
//
// Deprecated: Use [lockcluster.ErrRefused].
var ErrRefused = lockcluster.ErrRefused

// ErrUnimplemented is an alias.
//
// Deprecated: Use [lockcluster.ErrUnimplemented].
var ErrUnimplemented = lockcluster.ErrUnimplemented

// Dial calls [client.New].
//
// Deprecated: Use [client.New].
func Dial(_ context.Context, cfg ClientConfig) (*Client, error) {
	return client.New(cfg)
}

// Stale calls [client.Stale].
//
// Deprecated: Use [client.Stale].
func Stale() ReadOption {
	return client.Stale()
}

// MessageSizeMax is the size limit of one request in release cbb9c9f.
//
// Deprecated: The client enforces the limit.
const MessageSizeMax = 9 << 20
