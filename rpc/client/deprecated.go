package client

import (
	"context"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Strangers calls [Client.OtherClusters].
//
// Deprecated: Use [Client.OtherClusters].
func (c *Client) Strangers(ctx context.Context, clusterID string) []string {
	return c.OtherClusters(ctx, clusterID)
}
