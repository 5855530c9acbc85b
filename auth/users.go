package auth

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// tokenPrefix begins each token that we make, so that searches for leaked secrets find it.
const tokenPrefix = "lockcluster-token-"

// NewToken returns a new token, of 256 random bits.
func NewToken() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // never fails
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// HashToken returns what the cluster stores of a token.
func HashToken(token string) [lockcluster.TokenHashSize]byte { return sha256.Sum256([]byte(token)) }

// Users finds out who somebody is. It is safe for concurrent use.
//
// A token is looked up by its hash, which nobody can choose, so the time that takes tells nothing
// about the tokens there are.
type Users struct {
	// CatchUp, if set, returns when this process knows everything that was answered before the call. It
	// is to be set before the Users is used.
	CatchUp func(ctx context.Context) error

	open    bool // whoever shows nothing may do everything
	known   atomic.Pointer[map[[lockcluster.TokenHashSize]byte]*Identity]
	changes atomic.Uint64
	fixed   map[[lockcluster.TokenHashSize]byte]*Identity
	slowing slowing
	denials denials
}

// NewUsers returns a Users that knows nobody yet. With open set, whoever shows nothing may do
// everything.
func NewUsers(open bool) *Users {
	u := &Users{open: open}
	u.Replace(nil)
	return u
}

// Fix adds somebody with a password who stays, whatever [Users.Replace] is called with. It is to be called
// before the Users is used.
func (u *Users) Fix(name, password string, role lockcluster.Role) {
	if u.fixed == nil {
		u.fixed = map[[lockcluster.TokenHashSize]byte]*Identity{}
	}
	u.fixed[HashToken(password)] = &Identity{Name: name, Role: role}
	u.Replace(nil)
}

// Replace sets who the users are, from now on for open connections, too.
func (u *Users) Replace(users []lockcluster.User) {
	known := make(map[[lockcluster.TokenHashSize]byte]*Identity, len(users)+len(u.fixed))
	for i := range users {
		for _, hash := range users[i].Tokens {
			if len(hash) == lockcluster.TokenHashSize {
				known[[lockcluster.TokenHashSize]byte(hash)] = &Identity{
					Name: users[i].Name, Role: users[i].Role, Namespaces: users[i].Namespaces, token: command.TokenHint(hash),
				}
			}
		}
	}
	for hash, who := range u.fixed {
		known[hash] = who
	}
	u.known.Store(&known)
	u.changes.Add(1)
}

// Changes returns how often the users were set: as long as it stays the same, whoever was known is known.
func (u *Users) Changes() uint64 { return u.changes.Load() }

// Open reports whether somebody may do everything who shows nothing.
func (u *Users) Open() bool { return u.open }

// Proof is what somebody has shown: a token, a certificate, or nothing.
type Proof struct {
	hash   [lockcluster.TokenHashSize]byte
	bare   [lockcluster.TokenHashSize]byte // of the token without what its file has added
	tokens bool
	who    *Identity // by certificate
}

// TokenProof is the proof of who shows a token. The unchanged content of a token's file counts as the token.
func TokenProof(token string) Proof {
	hash := HashToken(token)
	p, bare := Proof{hash: hash, bare: hash, tokens: true}, userfile.TrimSecret(token)
	if ours := strings.TrimSpace(bare); strings.HasPrefix(ours, tokenPrefix) { // a password may end with a space
		bare = ours
	}
	if bare != token {
		p.bare = HashToken(bare)
	}
	return p
}

// Identify returns who has shown a proof, as of now: a user that was removed is nobody. The error wraps
// [lockcluster.ErrUnauthenticated].
func (u *Users) Identify(p *Proof) (*Identity, error) {
	switch {
	case p.tokens:
		known := *u.known.Load()
		if who := known[p.hash]; who != nil {
			return who, nil
		}
		if who := known[p.bare]; who != nil {
			return who, nil
		}
		return nil, errUnknownToken
	case p.who != nil:
		return p.who, nil
	case u.open:
		return &everybody, nil
	}
	return nil, errNoToken
}

// catchUpTimeout is how long a token that is not known may keep its sender waiting.
const catchUpTimeout = 2 * time.Second

// Recognize is [Users.Identify] for a token that is shown for the first time: its user may have been added a moment ago
// through another node. If this one cannot find that out, the error wraps [lockcluster.ErrNoLeader]: another may know.
func (u *Users) Recognize(ctx context.Context, p *Proof) (*Identity, error) {
	who, err := u.Identify(p)
	if err == nil || !p.tokens || u.CatchUp == nil {
		return who, err
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := u.CatchUp(ctx); err != nil {
		return nil, fmt.Errorf("%w: this node does not learn now who may do what, so it cannot say whose token this is: %w", lockcluster.ErrNoLeader, err)
	}
	return u.Identify(p)
}

var (
	errUnknownToken = fmt.Errorf("%w: no user has this token: it was mistyped, replaced or removed; an administrator makes a new one with \"lockcluster user rotate NAME\"", lockcluster.ErrUnauthenticated)
	errNoToken      = fmt.Errorf("%w: this cluster wants to know who you are: give a user's token with --token-file, over HTTP as password or as \"Authorization: Bearer TOKEN\", or the cluster key with --cluster-key-file", lockcluster.ErrUnauthenticated)
)
