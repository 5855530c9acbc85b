package command

import (
	"fmt"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command/logpb"
)

func putUserToPB(r lockcluster.PutUser) *logpb.PutUser {
	return &logpb.PutUser{
		Name: []byte(r.Name), Condition: uint32(r.Condition), Role: uint32(r.Role), Namespaces: r.Namespaces, Token: r.Token, Revoke: r.Revoke,
	}
}

func putUserFromPB(p *logpb.PutUser) lockcluster.PutUser {
	return lockcluster.PutUser{
		Name: string(p.GetName()), Condition: lockcluster.PutCondition(p.GetCondition()), Role: lockcluster.Role(p.GetRole()), // validated
		Namespaces: p.GetNamespaces(), Token: p.GetToken(), Revoke: p.GetRevoke(),
	}
}

func validatePutUser(r lockcluster.PutUser) error {
	switch {
	case r.Condition > lockcluster.PutIfPresent:
		return fmt.Errorf("%w: put condition %d is unknown", lockcluster.ErrInvalid, r.Condition)
	case r.Role > lockcluster.RoleAdmin:
		return fmt.Errorf("%w: a user cannot have %s", lockcluster.ErrInvalid, r.Role)
	case r.Role == 0 && r.Condition != lockcluster.PutIfPresent:
		return fmt.Errorf("%w: a new user needs a role", lockcluster.ErrInvalid)
	case r.Role == 0 && len(r.Namespaces) > 0:
		return fmt.Errorf("%w: namespaces come with a role", lockcluster.ErrInvalid)
	case len(r.Token) != 0 && len(r.Token) != lockcluster.TokenHashSize:
		return fmt.Errorf("%w: the hash of a token has %d bytes", lockcluster.ErrInvalid, lockcluster.TokenHashSize)
	case len(r.Namespaces) > lockcluster.UserNamespacesMax:
		return fmt.Errorf("%w: a user is for at most %d namespaces, or for all", lockcluster.ErrInvalid, lockcluster.UserNamespacesMax)
	}
	for _, ns := range r.Namespaces {
		if err := validatePlainNamespace(ns); err != nil {
			return err
		}
	}
	return validateUserName(r.Name)
}

// validateUserName keeps names short and printable: they stand in log lines and in Redis's AUTH.
func validateUserName(name string) error {
	if name == "" || name == lockcluster.AnyUser || name == lockcluster.KeyHolder || !isClientID(name) {
		return fmt.Errorf("%w: a user's name is printable ASCII without spaces, 1 to %d bytes, and neither %q nor %q", lockcluster.ErrInvalid, clientIDSizeMax, lockcluster.AnyUser, lockcluster.KeyHolder)
	}
	return nil
}

func validateAdminAction(r lockcluster.AdminAction) error {
	if r.Name == "" || len(r.Name) > lockcluster.NameSizeMax || len(r.Target) > lockcluster.NameSizeMax {
		return fmt.Errorf("%w: an action has a name, and like its target at most %d bytes", lockcluster.ErrInvalid, lockcluster.NameSizeMax)
	}
	return nil
}
