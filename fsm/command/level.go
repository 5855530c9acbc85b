package command

import (
	"fmt"

	"github.com/lockcluster/lockcluster"
)

// A level is a set of rules and of request types. Every entry names the one by which it is
// decided, which is the highest that all nodes of the cluster know: a node that reads a
// higher one halts.
const (
	LevelFirst = 1
	// LevelBriefAnswers: the answer to a request that has got a lock does not repeat the
	// lock's value, see [Brief].
	LevelBriefAnswers = 2
	// LevelQueues: sessions, queues, batches, maintenances and events.
	LevelQueues = 3
	// LevelUsers: users and their roles, and what operators do for the audit log.
	LevelUsers = 4
	// LevelListings: the listings on which transactions depend are bounded.
	LevelListings = 5
	// LevelReacquire: an Acquire also decides how long a lock lasts that its owner has already, and a
	// lease may take the place of a session. A CancelWait releases nothing.
	LevelReacquire = 6
	// LevelWork: what the requests of one entry cost is bounded: those that come after too much are not
	// decided. The answer to a SetTTL does not have the document's value.
	LevelWork = 7
	// LevelGate: a closed gate also stops the changes of users and settings that may cancel a waiting
	// request of its namespace.
	LevelGate = 8
	// LevelReplicas: the rules that several replicas of Atlantis depend on. fsm/DESIGN.md lists them.
	LevelReplicas = 9
	// LevelRecovery: a restore or a recovery keeps the agents' records of pull requests.
	LevelRecovery = 10

	LevelMax = LevelRecovery // that this build knows
)

// Brief takes the value that req has brought out of its answer, which is kept on every node
// and sent to the one that has asked.
func Brief(req lockcluster.Request, res *lockcluster.Result) { setBrought(req, res, nil) }

// Answer returns what the sender of req gets when res is decided: what [Brief] has taken out is put back, and shares the
// value with req. A request that its user may not send is an error that wraps [lockcluster.ErrDenied].
func Answer(req lockcluster.Request, res lockcluster.Result) (lockcluster.Result, error) {
	if res.Status == lockcluster.StatusDenied {
		return lockcluster.Result{}, fmt.Errorf("%w: %s", lockcluster.ErrDenied, res.Text)
	}
	if r, ok := req.(lockcluster.Acquire); ok {
		setBrought(req, &res, r.Value)
	}
	return res, nil
}

func setBrought(req lockcluster.Request, res *lockcluster.Result, value []byte) {
	if _, ok := req.(lockcluster.Acquire); ok && res.Status == lockcluster.StatusGranted && res.Lock != nil {
		res.Lock.Value = value
	}
}
