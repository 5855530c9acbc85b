package audit

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// actionGap is the action of the record that stands for others that a node does not have.
const actionGap = "gap"

// gapRecord returns the record that stands for those of some log entries. Another node may have them.
func gapRecord(first, last uint64, at, why string) *lockcluster.AuditRecord {
	return &lockcluster.AuditRecord{
		Index: last, Time: at, Action: actionGap, Result: "missing",
		Reason: fmt.Sprintf("this node has no records of log entries %d to %d: %s", first, last, why),
	}
}

// actionGrant is the action of the record of a lock that a waiting request has got.
const actionGrant = "grant"

// recordsOf returns the records of an entry, the same each time. A record is valid until the next one. seen is memory for
// the request ids of an entry.
func recordsOf(index uint64, at time.Time, commands []command.Command, results, ended []lockcluster.Result, seen map[lockcluster.RequestID]bool) iter.Seq[*lockcluster.AuditRecord] {
	return func(yield func(*lockcluster.AuditRecord) bool) {
		when := at.UTC().Format(time.RFC3339Nano)
		r := new(lockcluster.AuditRecord)
		clear(seen)
		for i := range commands {
			c, res, id := &commands[i], &results[i], commands[i].ID
			id.AckedBelow = 0 // says nothing of this request
			if res.Index != index || seen[id] {
				continue // the answer of before to a request that was repeated
			}
			if res.Status == lockcluster.StatusNotActive {
				continue // it is decided later, or elsewhere
			}
			if _, order := c.Request.(lockcluster.PutDocument); !order && command.IsBookkeeping(c.Request) {
				continue // agents write in transactions; an operator's order is a plain put
			}
			seen[id] = !id.IsZero()
			*r = lockcluster.AuditRecord{Index: index, Time: when, Client: c.ID.ClientID, Sequence: c.ID.Sequence}
			if o := c.Origin; o != nil {
				r.User, r.Server, r.Address = o.User, o.Server, o.Address
			}
			if !describe(r, command.Unrouted(c.Request), res, yield) {
				return
			}
		}
		for i := range ended {
			for _, res := range ended[i].Results {
				if res.Status != lockcluster.StatusGranted || res.Lock == nil {
					continue
				}
				r := lockcluster.AuditRecord{Index: index, Time: when, Action: actionGrant, Result: res.Status.String(), Reason: fmt.Sprintf("it was free for waiting request %d", ended[i].Ticket)}
				if !yield(ofLock(r, res.Lock)) {
					return
				}
			}
		}
	}
}

// byOperator reports whether records with that action say what an operator or administrator did.
func byOperator(action string) bool {
	if action == actionGap || action == actionGrant {
		return false
	}
	for _, t := range command.Types() {
		if t.Name == action {
			return t.Permission == lockcluster.RoleOperator || t.Permission == lockcluster.RoleAdmin
		}
	}
	return true // see [lockcluster.AdminAction]
}

// textSizeMax bounds each text of a record in bytes, and twice that its form in JSON, which may be six times as long.
const textSizeMax = 1000

// ofLock returns r as a record about a lock.
func ofLock(r lockcluster.AuditRecord, l *lockcluster.Lock) *lockcluster.AuditRecord {
	r.Namespace, r.Key, r.Owner = l.Key.Namespace, l.Key.Text(), l.Owner.String()
	return &r
}

// describe yields r for a request, or for each of those within it. It may change r, which has an action if it is a part of
// what only operators may send.
func describe(r *lockcluster.AuditRecord, req lockcluster.Request, res *lockcluster.Result, yield func(*lockcluster.AuditRecord) bool) bool {
	t := command.TypeOf(req)
	if t.Quiet {
		return true
	}
	if parts := command.PartsOf(req); len(parts) > 0 && len(res.Results) == len(parts) && res.Status == lockcluster.StatusApplied {
		if byOperator(t.Name) { // by the names of its parts it would look like what clients do
			r.Action = t.Name
		}
		for i, part := range parts {
			one := *r
			if !describe(&one, part, &res.Results[i], yield) {
				return false
			}
		}
		return true
	}
	r.Action, r.Result, r.Namespace, r.Key = cmp.Or(r.Action, t.Name), res.Status.String(), command.NamespaceOf(req), command.RecordOf(req).Key
	switch q := req.(type) {
	case lockcluster.Acquire:
		r.Owner = q.Owner.String()
	case lockcluster.Release:
		if q.Guard.Owner != nil {
			r.Owner = q.Guard.Owner.String()
		} else if res.Lock != nil {
			r.Owner = res.Lock.Owner.String()
		}
	case lockcluster.ReleaseByPull:
		r.Key, r.Owner = q.Repo, fmt.Sprintf("pull request #%d of %s", q.Pull, q.Repo)
		if len(res.Locks) > 0 {
			return describeLocks(r, res, yield)
		}
		r.Result = lockcluster.StatusNotFound.String()
	case lockcluster.AcquireBatch:
		return describeBatch(r, &q, res, yield)
	case lockcluster.ForceRelease:
		if r.Key, r.Reason = q.Text, q.Actor+": "+q.Reason; res.Lock != nil {
			r.Owner = res.Lock.Owner.String()
		}
	case lockcluster.SetMaintenance:
		r.Key, r.Reason = q.Repo+" "+q.Workspace, q.Actor+": "+q.Reason
	case lockcluster.PutUser:
		r.Key, r.Reason = q.Name, changeOf(&q, res)
	case lockcluster.AdminAction:
		r.Action, r.Key, r.Result = q.Name, q.Target, "begun"
	case lockcluster.BumpEpoch:
		r.Reason = q.Reason
	case lockcluster.RemoveUser:
		r.Key = q.Name
	case lockcluster.Expire:
		r.Namespace, r.Key = q.Namespace, q.Key
		if res.Ticket != 0 {
			r.Key = fmt.Sprint("waiting request ", res.Ticket)
		}
		if q.Kind == lockcluster.RecordKept {
			r.Reason = "the lock was kept for its previous holder"
		}
		return yield(r) && describeLocks(r, res, yield)
	case lockcluster.SetConfig:
		return describeSettings(r, &q, yield)
	case lockcluster.SetMigration:
		r.Key, r.Reason = q.Next.Mode.String(), q.Next.Reason
		if q.Next.Mode == lockcluster.ModeBlueGreen {
			r.Key += ", " + q.Next.Active.String() + " decides"
		}
	case lockcluster.OpenSession:
		r.Key = q.Session
	case lockcluster.CancelWait:
		r.Key = fmt.Sprint("waiting request ", q.Ticket)
		return yield(r) && describeLocks(r, res, yield)
	case lockcluster.CloseSession:
		r.Key = q.Session
		return yield(r) && describeLocks(r, res, yield)
	}
	return yield(r)
}

// changeOf says what a request makes of a user, without the token.
func changeOf(q *lockcluster.PutUser, res *lockcluster.Result) string {
	var changes []string
	if q.Condition == lockcluster.PutIfAbsent && res.Status == lockcluster.StatusApplied {
		changes = append(changes, "added")
	}
	if q.Role != 0 {
		changes = append(changes, fmt.Sprintf("role %s in %s", q.Role, cmp.Or(strings.Join(q.Namespaces, ", "), "all namespaces")))
	}
	if len(q.Token) > 0 {
		changes = append(changes, "a new token")
	}
	if q.Revoke {
		changes = append(changes, "no older token")
	}
	return strings.Join(changes, ", ")
}

// describeLocks yields r for each lock that a request has ended.
func describeLocks(r *lockcluster.AuditRecord, res *lockcluster.Result, yield func(*lockcluster.AuditRecord) bool) bool {
	for i := range res.Locks {
		if !yield(ofLock(*r, &res.Locks[i])) {
			return false
		}
	}
	return true
}

// describeBatch yields r for each lock of a batch, in the order of the request; the results have another one.
func describeBatch(r *lockcluster.AuditRecord, q *lockcluster.AcquireBatch, res *lockcluster.Result, yield func(*lockcluster.AuditRecord) bool) bool {
	for i := range q.Locks {
		one := *r
		one.Key, one.Owner, one.Reason = q.Locks[i].Key.Text(), q.Locks[i].Owner.String(), q.Reason
		if at := slices.IndexFunc(res.Results, func(of lockcluster.Result) bool { return of.Lock != nil && of.Lock.Key.Text() == one.Key }); at >= 0 {
			one.Result = res.Results[at].Status.String()
		}
		if !yield(&one) {
			return false
		}
	}
	return true
}

// describeSettings yields r for each setting, without its value.
func describeSettings(r *lockcluster.AuditRecord, q *lockcluster.SetConfig, yield func(*lockcluster.AuditRecord) bool) bool {
	for _, s := range q.Settings {
		one := *r
		one.Key = s.Name
		if !yield(&one) {
			return false
		}
	}
	return true
}

// appendRecord appends a record as a line of JSON, as [json.Marshal] writes it but with less work: each request leaves
// one on each node.
func appendRecord(b []byte, r *lockcluster.AuditRecord) []byte {
	text := func(name, value string, always bool) {
		if value != "" || always {
			b = appendText(append(append(b, name...), ':'), value)
		}
	}
	b = strconv.AppendUint(append(b, `{"index":`...), r.Index, 10)
	text(`,"time"`, r.Time, true)
	text(`,"user"`, r.User, true)
	text(`,"server"`, r.Server, false)
	text(`,"address"`, r.Address, false)
	text(`,"action"`, r.Action, true)
	text(`,"namespace"`, r.Namespace, false)
	text(`,"key"`, r.Key, false)
	text(`,"owner"`, r.Owner, false)
	text(`,"result"`, r.Result, true)
	text(`,"reason"`, r.Reason, false)
	text(`,"client"`, r.Client, false)
	if r.Sequence != 0 {
		b = strconv.AppendUint(append(b, `,"sequence":`...), r.Sequence, 10)
	}
	return append(b, "}\n"...)
}

// appendText appends a text as JSON, shortened if it is long.
func appendText(b []byte, text string) []byte {
	if len(text) > textSizeMax {
		text = text[:textSizeMax] + "..."
	}
	for i := range len(text) {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			encoded, _ := json.Marshal(text) // a text always has a form
			if len(encoded) > 2*textSizeMax {
				encoded, _ = json.Marshal(text[:textSizeMax/6] + "...")
			}
			return append(b, encoded...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}
