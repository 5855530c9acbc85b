package agent_test

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// tracedCommand is the goroutine of one Atlantis command.
type tracedCommand struct {
	pull  string // REPO#NUMBER
	cause string // Atlantis's log message
	start time.Time
	// end is its last return from a system call or a wait. Its exit follows within microseconds of CPU time, but
	// it can be descheduled in between, when Atlantis no longer counts it.
	end    time.Time
	exited bool
}

// traceCommands records Go's execution trace of a replica's Atlantis, which needs --enable-profiling-api. The returned
// function stops it and returns the commands that have started meanwhile. No webhook may be in flight at either call.
func traceCommands(t *testing.T, r *replica) (stop func() []*tracedCommand) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("trace Atlantis: %v", err)
		}
	}
	argv, err := os.ReadFile("/proc/" + pidField.FindStringSubmatch(r.Output())[1] + "/cmdline")
	check(err)
	conn, err := net.Dial("tcp", "127.0.0.1:"+regexp.MustCompile(`--port=(\d+)`).FindStringSubmatch(string(argv))[1])
	check(err)
	t.Cleanup(func() { _ = conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	_, err = io.WriteString(conn, "GET /debug/pprof/trace?seconds=86400 HTTP/1.0\r\n\r\n")
	check(err)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // closed with conn
	check(err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("trace Atlantis: %s", resp.Status)
	}
	conn.SetDeadline(time.Time{})
	file, err := os.Create(filepath.Join(t.ArtifactDir(), "atlantis.trace"))
	check(err)
	logged, copied := len(r.Output()), make(chan error, 1)
	go func() {
		defer file.Close()
		_, err := io.Copy(file, resp.Body)
		copied <- err
	}()
	return func() []*tracedCommand {
		t.Helper()
		conn.SetDeadline(time.Now().Add(patience))
		check(conn.(*net.TCPConn).CloseWrite()) // cancels the request, but lets the rest of the trace arrive
		check(<-copied)
		check(os.WriteFile(filepath.Join(t.ArtifactDir(), "replica.log"), []byte(r.Output()), 0o600))
		parser := exec.CommandContext(t.Context(), "go", "tool", "trace", "-d=parsed", file.Name())
		parser.Stderr = t.Output()
		events, err := parser.StdoutPipe()
		check(err)
		check(parser.Start())
		commands, err := parseTrace(events, webhookLog(r.Output()[logged:]))
		check(err)
		check(parser.Wait())
		return commands
	}
}

// webhookHandler is the source file in which Atlantis logs a webhook and starts its command.
const webhookHandler = "events/events_controller.go:"

// webhookLog returns the pull request and message of each line that the webhook handler has logged.
func webhookLog(output string) (lines []tracedCommand) {
	for text := range strings.Lines(output) {
		var line struct {
			Caller, Msg string
			JSON        struct{ Repo, Pull any }
		}
		if json.Unmarshal([]byte(text), &line) == nil && strings.HasPrefix(line.Caller, webhookHandler) {
			lines = append(lines, tracedCommand{pull: fmt.Sprintf("%v#%v", line.JSON.Repo, line.JSON.Pull), cause: line.Msg})
		}
	}
	return lines
}

var (
	traceClock      = regexp.MustCompile(`^\S+ \S+ \S+ Sync .* Trace=(\d+) .* Wall=(\S+)`)
	traceTransition = regexp.MustCompile(`^\S+ \S+ G=(\S+) StateTransition Time=(\d+) GoID=(\d+) (\w+)->(\w+)`)
	traceLogCaller  = regexp.MustCompile(`^.*\n.*\n.*\n.*` + webhookHandler)
	traceCommand    = regexp.MustCompile(`^.*\nTransitionStack=\n.*(\.handle(Comment|PullRequest)Event\.gowrap|\.Run(Comment|Autoplan)Command )`)
)

// parseTrace finds the commands in the output of "go tool trace -d=parsed". A trace has no arguments, so the pull
// request comes from the log: Atlantis writes it under a mutex, which makes the handler's nth write its nth line, and
// a command belongs to the last line of the goroutine that created it.
func parseTrace(parsed io.Reader, log []tracedCommand) (commands []*tracedCommand, err error) {
	var origin time.Time // of the trace's clock
	writes, lastLine, byGoroutine := 0, map[string]tracedCommand{}, map[string]*tracedCommand{}
	events := bufio.NewScanner(parsed)
	events.Split(splitEvents)
	for events.Scan() {
		event := events.Text()
		header, _, _ := strings.Cut(event, "\n")
		if m := traceClock.FindStringSubmatch(header); m != nil {
			if origin, err = time.Parse(time.RFC3339Nano, m[2]); err != nil {
				return nil, err
			}
			origin = origin.Add(-nanoseconds(m[1]))
		}
		m := traceTransition.FindStringSubmatch(header)
		if m == nil {
			continue
		}
		actor, now, goroutine, from, to := m[1], origin.Add(nanoseconds(m[2])), m[3], m[4], m[5]
		switch c := byGoroutine[goroutine]; {
		case from == to: // a periodic status
		case c != nil:
			if c.exited = to == "NotExist"; from == "Syscall" || from == "Waiting" {
				c.end = now
			}
		case from == "NotExist" && traceCommand.MatchString(event):
			c = new(lastLine[actor])
			c.start, c.end = now, now
			byGoroutine[goroutine], commands = c, append(commands, c)
		case to == "Syscall" && strings.Contains(event, "lockedWriteSyncer).Write"):
			if _, callers, _ := strings.Cut(event, "logging.(*StructuredLogger)."); traceLogCaller.MatchString(callers) {
				if writes++; writes <= len(log) {
					lastLine[goroutine] = log[writes-1]
				}
			}
		}
	}
	if origin.IsZero() || writes != len(log) {
		err = fmt.Errorf("found %d writes for %d log lines, and the clock origin %v: check the trace format", writes, len(log), origin)
	}
	return commands, cmp.Or(events.Err(), err)
}

// splitEvents is a [bufio.SplitFunc] that returns each event with its stacks.
func splitEvents(data []byte, atEOF bool) (advance int, event []byte, err error) {
	if event, _, found := bytes.Cut(data, []byte("\nM=")); found {
		return len(event) + 1, event, nil
	}
	if atEOF {
		return 0, data, bufio.ErrFinalToken
	}
	return 0, nil, nil
}

func nanoseconds(digits string) time.Duration {
	n, _ := strconv.ParseInt(digits, 10, 64)
	return time.Duration(n)
}
