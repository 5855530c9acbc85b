package lockcluster

import (
	"fmt"
	"strings"
)

// Code names the reason for a [Result]. The replicated state stores the code and its arguments, never
// the text, so the text may change between versions. Codes and the meaning of their arguments are persisted.
type Code string

// The codes, with their arguments.
const (
	// CodeKept: the lock is kept for its previous holder, see [Release.Keep]. Arguments: key text, duration.
	CodeKept Code = "kept"
	// CodeKeptLimit: the lock was released but not kept. Argument: [KeptMax].
	CodeKeptLimit Code = "kept-limit"
	// CodeNoHeartbeat: the client of a waiting request is gone, see [AcquireBatch.Heartbeat]. Argument: duration.
	CodeNoHeartbeat Code = "no-heartbeat"
)

// Text returns the message for c. A code of a later version is shown with its arguments.
func (c Code) Text(args []string) string {
	switch {
	case c == CodeKept && len(args) == 2:
		return fmt.Sprintf("%s is kept for its previous holder for up to %s: wait for it, or retry later", args[0], args[1])
	case c == CodeKeptLimit && len(args) == 1:
		return fmt.Sprintf("the lock was released but not kept: the cluster already keeps %s locks", args[0])
	case c == CodeNoHeartbeat && len(args) == 1:
		return fmt.Sprintf("the request left the queue: its client sent no heartbeat for %s", args[0])
	}
	return strings.Join(append([]string{string(c)}, args...), " ")
}
