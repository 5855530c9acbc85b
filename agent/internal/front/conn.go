package front

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/tidwall/redcon"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	// answerTimeout stays below go-redis's read timeout of 3 s, after which it would repeat the command.
	answerTimeout = 2500 * time.Millisecond
	// ioTimeout limits authentication and the sending of an answer.
	ioTimeout   = 10 * time.Second
	acceptPause = 50 * time.Millisecond
	// Limits of one command, before and after authentication.
	greetingSizeMax = 16 << 10
	commandSizeMax  = lockcluster.ValueSizeMax + 64<<10
)

// reply is an answer in the Redis protocol, version 2.
type reply []byte

var (
	replyOK   = reply("+OK\r\n")
	replyNull = reply("$-1\r\n")
)

func bulk(value []byte) reply { return redcon.AppendBulk(nil, value) }
func count(n int64) reply     { return redcon.AppendInt(nil, n) }

// refused is an error whose text, including its Redis prefix, goes to Atlantis unchanged.
type refused string

func (r refused) Error() string { return string(r) }

var errUnsupported = errors.New("the lockcluster agent implements only the Redis commands of Atlantis v0.47, and this is none of them")

// errorReply returns an error for the pull request's readers. go-redis retries none of these prefixes.
func errorReply(err error) reply {
	var unanswered *client.UnansweredError
	text := "ERR " + err.Error()
	if r, ok := errors.AsType[refused](err); ok {
		text = string(r)
	} else if errors.Is(err, ledger.ErrFenced) {
		text = "ERR " + err.Error() + ": the new owner takes over"
	} else if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, lockcluster.ErrOutcomeUnknown) || errors.As(err, &unanswered) {
		text = "ERR the lock cluster did not answer in time: try again"
	}
	return redcon.AppendError(nil, text)
}

func (f *Front) serveConn(ctx context.Context, nc net.Conn) {
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	defer func() {
		if recover() != nil { // redcon indexes with lengths that the client sends
			f.Log.Error("closed a Redis connection after a malformed command")
		}
	}()
	input := &io.LimitedReader{R: nc}
	commands := redcon.NewReader(input)
	authenticated := f.Password == ""
	nc.SetReadDeadline(time.Now().Add(ioTimeout))
	for {
		if input.N = greetingSizeMax; authenticated {
			input.N = commandSizeMax
			nc.SetReadDeadline(time.Time{})
		}
		cmd, err := commands.ReadCommand()
		if err != nil {
			return
		}
		var answer reply
		switch name := strings.ToLower(string(cmd.Args[0])); {
		case name == "auth" && len(cmd.Args) > 1:
			authenticated = f.Password == "" || subtle.ConstantTimeCompare(cmd.Args[len(cmd.Args)-1], []byte(f.Password)) == 1
			if answer = replyOK; !authenticated {
				err = refused("WRONGPASS invalid password")
			}
		case name == "hello" || name == "client": // go-redis continues with version 2 and AUTH
			err = errUnsupported
		case !authenticated:
			err = refused("NOAUTH Authentication required.")
		default:
			answer, err = f.execute(ctx, name, cmd.Args[1:])
			if errors.Is(err, errUnsupported) { // Atlantis ignores some errors
				f.Log.Error("refused a Redis command: use a tested version of Atlantis", "command", fmt.Sprintf("%.20s", name), "error", err)
			}
		}
		if err != nil {
			answer = errorReply(err)
		}
		nc.SetWriteDeadline(time.Now().Add(ioTimeout))
		if _, err := nc.Write(answer); err != nil {
			return
		}
	}
}

func (f *Front) execute(ctx context.Context, name string, args [][]byte) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	switch {
	case name == "ping":
		return reply("+PONG\r\n"), nil
	case name == "select":
		return nil, fmt.Errorf("remove Atlantis's --redis-db: this agent serves namespace %q, set by its --namespace", f.Store.Namespace)
	case name == "scan" && len(args) == 3 && string(args[0]) == "0" && strings.EqualFold(string(args[1]), "match"):
		return f.scan(ctx, string(args[2]))
	case name == "eval" && len(args) == 4:
		return f.releaseIfOwned(ctx, args[0], string(args[2]), string(args[3]))
	case name == "get" && len(args) == 1 && strings.HasPrefix(string(args[0]), scanPrefix):
		return f.getScanned(ctx, string(args[0]))
	case name == "get" && len(args) == 1:
		return f.recordOf(string(args[0])).get(ctx)
	case name == "del" && len(args) == 1:
		return f.recordOf(string(args[0])).del(ctx)
	case name == "set" && len(args) == 2 && f.Redact:
		return replyOK, f.recordOf(string(args[0])).set(ctx, compat.RedactCredentials(args[1]))
	case name == "set" && len(args) == 2:
		return replyOK, f.recordOf(string(args[0])).set(ctx, args[1])
	}
	return nil, errUnsupported
}

// record is what a Redis key stands for.
type record interface {
	get(ctx context.Context) (reply, error)
	set(ctx context.Context, value []byte) error
	del(ctx context.Context) (reply, error)
}

func (f *Front) recordOf(key string) record {
	if text, ok := strings.CutPrefix(key, compat.LockKeyPrefix); ok {
		for _, p := range f.probes() {
			if p.lock().Key.Text() == text {
				return p
			}
		}
		return projectLock{f, compat.CanonicalText(text)}
	}
	if name, ok := compat.ParseCommandLockKey(key); ok {
		return commandLock{f, name}
	}
	if id, ok := ledger.ParsePullID(key); ok {
		return pullStatus{f, id}
	}
	return unknownKey{}
}

type unknownKey struct{}

func (unknownKey) get(context.Context) (reply, error) { return nil, errUnsupported }
func (unknownKey) set(context.Context, []byte) error  { return errUnsupported }
func (unknownKey) del(context.Context) (reply, error) { return nil, errUnsupported }
