package command

import (
	"slices"

	"github.com/lockcluster/lockcluster"
)

// WithoutOptions returns req as a node below [LevelReplicas] reads it from a client: without [lockcluster.Release.Keep] and
// heartbeats. In the log these fields would halt such a node. It reports whether req had any.
func WithoutOptions(req lockcluster.Request) (lockcluster.Request, bool) {
	switch r := req.(type) {
	case lockcluster.Release:
		if r.Keep != 0 {
			r.Keep = 0
			return r, true
		}
	case lockcluster.AcquireBatch:
		if r.Heartbeat != 0 {
			r.Heartbeat = 0
			return r, true
		}
	case lockcluster.KeepAlive:
		if r.Ticket != 0 {
			r.Ticket = 0
			return r, true
		}
	case lockcluster.Txn:
		if slices.ContainsFunc(r.Requests, hasOptions) {
			r.Requests = slices.Clone(r.Requests)
			for i := range r.Requests {
				r.Requests[i], _ = WithoutOptions(r.Requests[i])
			}
			return r, true
		}
	}
	return req, false
}

func hasOptions(req lockcluster.Request) bool {
	_, has := WithoutOptions(req)
	return has
}

func levelOfOptions[R lockcluster.Request](req R) int {
	if hasOptions(req) {
		return LevelReplicas
	}
	return 0
}
