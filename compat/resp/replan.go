package resp

import (
	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	logform "github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// This file maps the commands of Atlantis, which knows no queues, to them:
//
//	the release script      a plan begins or has failed    keep the lock for the pull request
//	SET of a pull status    the command has finished       hand over what is still kept
//	DEL of a lock           unlock or close                the same, by the rules of a plain release
//	DEL of a pull status    close, or nothing to plan      the same, and leave all queues

// keepForReplan makes the releases of Atlantis's script keep their locks.
func keepForReplan(requests []lockcluster.Request) {
	for i, req := range requests {
		if release, ok := req.(lockcluster.Release); ok {
			release.Keep = compat.ReplanKeep
			requests[i] = release
		}
	}
}

// decide has req decided, with what follows from a change of a pull status.
func (c *conn) decide(req lockcluster.Request) (lockcluster.Result, error) {
	if del, ok := req.(lockcluster.DeleteDocument); ok {
		if err := c.leaveQueues(del.Key); err != nil { // first, so that a retry of the DEL repeats it
			return lockcluster.Result{}, err
		}
	}
	res, err := c.s.sys.Do(&c.request, lockcluster.RequestID{}, req)
	if err == nil && res.Status.Done() {
		c.handOverAfter(req)
	}
	return res, err
}

// pullOf returns the pull request whose status has that key, nil for any other key.
func pullOf(key string) *lockcluster.Owner {
	host, repo, pull, err := compat.ParsePullStatusKey(key)
	if err != nil {
		return nil
	}
	return &lockcluster.Owner{Host: host, Repo: repo, Pull: pull}
}

// leaveQueues ends the waiting requests and kept locks of the pull request whose status has that key. It releases no
// lock: Atlantis also deletes the status of an open pull request, when a plan finds no project.
func (c *conn) leaveQueues(key string) error {
	pull := pullOf(key)
	if pull == nil {
		return nil
	}
	queued := false
	err := c.s.sys.Read(&c.request, func(r state.Reader, _ uint64) {
		queued = state.Waits(r, c.namespace, pull) || state.FirstKept(r, c.namespace, pull) != nil
	})
	if err != nil || !queued {
		return err
	}
	belowAll := lockcluster.Token{Counter: 1}
	_, err = c.s.sys.Do(&c.request, lockcluster.RequestID{}, lockcluster.ReleaseByPull{
		Namespace: c.namespace, Host: pull.Host, Repo: pull.Repo, Pull: pull.Pull, MaxToken: belowAll,
	})
	return err
}

// handOverAfter hands over the locks kept for the pull requests whose status req has stored. A failure does not
// fail req: the locks are then handed over after [compat.ReplanKeep].
func (c *conn) handOverAfter(req lockcluster.Request) {
	for _, part := range logform.PartsOf(req) {
		c.handOverAfter(part)
	}
	put, ok := req.(lockcluster.PutDocument)
	if !ok {
		return
	}
	pull := pullOf(put.Key)
	if pull == nil {
		return
	}
	var kept *lockcluster.Lock
	err := c.s.sys.Read(&c.request, func(r state.Reader, _ uint64) { kept = state.FirstKept(r, c.namespace, pull) })
	if err == nil && kept != nil {
		_, err = c.s.sys.Do(&c.request, lockcluster.RequestID{}, lockcluster.Release{
			Namespace: c.namespace, Text: kept.Key.Text(), Guard: lockcluster.Guard{Token: kept.Token},
		})
	}
	if err != nil {
		c.s.log.Warn("could not hand over the locks kept for a pull request: they are free after their time limit",
			"namespace", c.namespace, "repo", pull.Repo, "pull", pull.Pull, "error", err)
	}
}
