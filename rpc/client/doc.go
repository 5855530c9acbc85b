// Package client is the Go client of a lockcluster cluster. A program that uses it
// links nothing of the server.
//
//	c, err := client.New(client.Config{Endpoints: []string{"localhost:7101"}})
//	...
//	result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: owner})
//
// For mutual exclusion use a [Mutex], where checking the error is enough:
//
//	m := c.NewMutex(lockcluster.Key{Repo: "jobs/backup"}, client.MutexConfig{})
//	if err := m.Lock(ctx); err != nil {
//		return err
//	}
//	defer m.Unlock(ctx)
//
// A [Client] knows several endpoints, follows the leader, and sends a request again
// under the same id until it is answered, so that it takes effect once. Results are
// the same as those of a node's own Do.
//
// A business refusal ("held by another pull request") is a result. An error means that
// nothing was decided, or that the outcome is unknown, and says which: ask errors.Is for
// [lockcluster.ErrOutcomeUnknown] first. If such an error is an [OutcomeUnknownError],
// it has an id to ask again with; else look at the lock.
package client
