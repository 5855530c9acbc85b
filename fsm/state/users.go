package state

import (
	"bytes"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// PutUser implements [command.Rules].
func (a rules) PutUser(r lockcluster.PutUser) lockcluster.Result {
	key := userKey(r.Name)
	var rec statepb.UserRecord
	had := get(a.tx, key, &rec)
	_, node := GetNode(a.tx, r.Name)
	switch {
	case !had && node:
		return refuse("%s is the id of a node, and the audit log tells them apart by name: choose another name", r.Name)
	case had && r.Condition == lockcluster.PutIfAbsent:
		return refuse("there is a user %s already: give it a new token with \"lockcluster user rotate %s\", or remove it first", r.Name, r.Name)
	case !had && r.Condition == lockcluster.PutIfPresent:
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: "there is no user " + r.Name}
	case !had && countUsers(a.tx) >= lockcluster.UsersMax:
		return refuse("there are %d users already: remove some", lockcluster.UsersMax)
	case len(r.Token) > 0 && isTokenOfOther(a.tx, r.Name, r.Token):
		return refuse("another user has this token or password already: each user needs its own, or nobody knows which of them sends a request")
	case !had:
		rec.AddedUnixMs = a.env.Now.UnixMilli()
	}
	if r.Role != 0 {
		rec.Role, rec.Namespaces = uint32(r.Role), r.Namespaces
	}
	if r.Revoke {
		rec.Tokens = nil
	}
	if len(r.Token) > 0 {
		tokens := append([][]byte{r.Token}, rec.GetTokens()...)
		rec.Tokens = tokens[:min(len(tokens), lockcluster.UserTokensMax)]
		rec.RotatedUnixMs = a.env.Now.UnixMilli()
	}
	a.tx.Put(key, encode(&rec))
	a.users = true
	if had && (r.Revoke || r.Role != 0) {
		a.cancelDenied(r.Name)
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// RemoveUser implements [command.Rules].
func (a rules) RemoveUser(r lockcluster.RemoveUser) lockcluster.Result {
	if !HasUser(a.tx, r.Name) {
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: "there is no user " + r.Name}
	}
	a.tx.Delete(userKey(r.Name))
	a.users = true
	a.cancelDenied(r.Name)
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// Denied returns why a user may not do what he has sent, empty if he may: he may have been removed, or his token, since
// the node knew him that has let him in.
func Denied(r Reader, o *lockcluster.Origin, req lockcluster.Request) string {
	if o == nil || o.Token == 0 {
		return ""
	}
	return denied(senderOf(r, o.User), o, req)
}

// sender is the record of a user who has sent something.
type sender struct {
	name string
	rec  statepb.UserRecord // without tokens if there is none
}

func senderOf(r Reader, name string) *sender {
	s := &sender{name: name}
	get(r, userKey(name), &s.rec)
	return s
}

// denied is [Denied] for the command that is decided now. Most of an entry's commands have the same sender.
func (a *Applier) denied(req lockcluster.Request) string {
	o := a.origin
	if o == nil || o.Token == 0 {
		return ""
	}
	if a.sender == nil || a.sender.name != o.User || a.users {
		a.sender = senderOf(a.tx, o.User)
	}
	return denied(a.sender, o, req)
}

func denied(s *sender, o *lockcluster.Origin, req lockcluster.Request) string {
	rec := &s.rec
	if !slices.ContainsFunc(rec.GetTokens(), func(hash []byte) bool { return command.TokenHint(hash) == o.Token }) {
		return "user " + o.User + " was removed, or the token"
	}
	return lacks(rec, o, command.Unrouted(req))
}

// lacks returns what a user lacks for a request, or for one of its parts.
func lacks(rec *statepb.UserRecord, o *lockcluster.Origin, req lockcluster.Request) string {
	need, role := command.TypeOf(req).Permission, lockcluster.Role(rec.GetRole()) // validated
	if _, ok := req.(lockcluster.AdminAction); ok {
		need = lockcluster.RoleOperator
	}
	// What only nodes send stands for what a client has sent.
	if need != lockcluster.RoleNode && role < need {
		return "user " + o.User + " is " + role.String() + " now"
	}
	ns, _ := lockcluster.BaseNamespace(command.NamespaceOf(req))
	switch {
	case len(rec.GetNamespaces()) == 0, slices.Contains(rec.GetNamespaces(), ns):
	case ns != "":
		return "user " + o.User + " has lost namespace " + ns
	case need != lockcluster.RoleNode:
		return "user " + o.User + " is not for all namespaces any more"
	}
	for _, part := range command.PartsOf(req) {
		if text := lacks(rec, o, part); text != "" {
			return text
		}
	}
	return ""
}

// actor returns who does something out of the ordinary: the name that is given, and the user who has sent the request, so
// that nobody does it as somebody else.
func (a *Applier) actor(given string) string {
	if a.origin == nil || a.origin.User == "" || a.origin.User == given {
		return given
	}
	return given + " (" + a.origin.User + ")"
}

// UsersChanged reports whether the entry so far has changed a user.
func (a *Applier) UsersChanged() bool { return a.users }

// IsUser reports whether that is the key of a user's record.
func IsUser(key string) bool { return key[0] == tableUser }

// HasUser reports whether there is a user of that name.
func HasUser(r Reader, name string) bool {
	_, ok := r.Get(userKey(name))
	return ok
}

func countUsers(r Reader) (n int) {
	r.Scan(string(rune(tableUser)), "", func(string, []byte) bool { n++; return true })
	return n
}

// isTokenOfOther reports whether another user than name has a token with that hash.
func isTokenOfOther(r Reader, name string, hash []byte) (found bool) {
	isSame := func(token []byte) bool { return bytes.Equal(token, hash) }
	r.Scan(string(rune(tableUser)), "", func(key string, value []byte) bool {
		var rec statepb.UserRecord
		decode(key, value, &rec)
		found = key[1:] != name && slices.ContainsFunc(rec.GetTokens(), isSame)
		return !found
	})
	return found
}

// Users returns all users by name, with the hashes of their tokens.
func Users(r Reader) []lockcluster.User {
	var all []lockcluster.User
	r.Scan(string(rune(tableUser)), "", func(key string, value []byte) bool {
		var rec statepb.UserRecord
		decode(key, value, &rec)
		all = append(all, lockcluster.User{
			Name: key[1:], Role: lockcluster.Role(rec.GetRole()), Namespaces: rec.GetNamespaces(), Tokens: rec.GetTokens(), // validated
			AddedAt: millis(rec.GetAddedUnixMs()), RotatedAt: millis(rec.GetRotatedUnixMs()),
		})
		return true
	})
	return all
}
