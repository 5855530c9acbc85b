package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// KeyHolder is the name of whoever has shown the cluster key.
const KeyHolder = lockcluster.KeyHolder

// Identity is who sends a request, and what that one may do.
type Identity struct {
	Name       string // of a user, a node, or [KeyHolder]; empty: not known
	Role       lockcluster.Role
	Namespaces []string // none: all
	token      uint64   // the beginning of the hash of the token that was shown; 0: none
}

// Origin returns where a request has come from that i has sent to a server.
func (i *Identity) Origin(server, address string) lockcluster.Origin {
	return lockcluster.Origin{User: i.Name, Token: i.token, Server: server, Address: address}
}

// IsUser reports whether i is a user who has shown a token.
func (i *Identity) IsUser() bool { return i.token != 0 }

// everybody is who sends requests where nobody has to say who it is.
var everybody = Identity{Role: lockcluster.RoleNode}

// Everywhere stands for all namespaces, and for the cluster itself.
const Everywhere = "*"

// May reports why somebody may not do what takes a role in a namespace, or [Everywhere]; an empty one
// is for what concerns none. The error wraps [lockcluster.ErrDenied].
func (i *Identity) May(role lockcluster.Role, namespace string) error {
	namespace, isAgent := lockcluster.BaseNamespace(namespace)
	if isAgent { // it holds webhook bodies
		role = max(role, lockcluster.RoleClient)
	}
	switch {
	case i.Role < role && role == lockcluster.RoleNode:
		return fmt.Errorf("%w: only nodes of this cluster may call this", lockcluster.ErrDenied)
	case i.Role < role:
		return fmt.Errorf("%w: this takes the role %s, and user %s is %s: ask an administrator for a user with that role", lockcluster.ErrDenied, role, i.Name, i.Role)
	case len(i.Namespaces) == 0, namespace == "", slices.Contains(i.Namespaces, namespace):
		return nil
	case namespace == Everywhere:
		return fmt.Errorf("%w: this concerns all namespaces, and user %s is for namespace %s only", lockcluster.ErrDenied, i.Name, strings.Join(i.Namespaces, ", "))
	}
	return fmt.Errorf("%w: user %s is for namespace %s, not for %s", lockcluster.ErrDenied, i.Name, strings.Join(i.Namespaces, ", "), namespace)
}

// MaySend reports why somebody may not send a request. The table of request types says what it takes.
func (i *Identity) MaySend(req lockcluster.Request) error {
	if i.Role == lockcluster.RoleNode {
		return nil
	}
	namespace := command.NamespaceOf(req)
	if namespace == "" {
		namespace = Everywhere
	}
	if err := i.May(command.TypeOf(req).Permission, namespace); err != nil {
		return err
	}
	for _, part := range command.PartsOf(req) {
		if err := i.MaySend(part); err != nil {
			return err
		}
	}
	return nil
}

type contextKey struct{}

// ContextKey is the key under which a context has the [*Identity] of its request.
var ContextKey any = contextKey{}

// NewContext returns ctx with who sends its request.
func NewContext(ctx context.Context, who *Identity) context.Context {
	return context.WithValue(ctx, ContextKey, who)
}

// FromContext returns who sends the request of ctx, nil if that was not found out.
func FromContext(ctx context.Context) *Identity {
	who, _ := ctx.Value(ContextKey).(*Identity)
	return who
}

// Guard reports why the request may not be carried out whose context that is. One whose sender is not
// known may not.
func Guard(ctx context.Context, req lockcluster.Request) error {
	who := FromContext(ctx)
	if who == nil {
		return fmt.Errorf("%w: nobody knows who sends this request", lockcluster.ErrUnauthenticated)
	}
	return who.MaySend(req)
}
