package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

func (a *app) userCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "user",
		Short: "Manage users, roles and tokens",
		Long: `A user is a person or a program, such as Atlantis, that authenticates with a token.
Each role includes those before it:

  viewer    read locks, queues and status
  client    acquire and release locks: what Atlantis needs
  operator  force-release, switch, import, export, settings, members
  admin     manage users, restore backups

These commands need the role admin, or the cluster key.`,
	}, a.userAddCommand(), a.userListCommand(), a.userRotateCommand(), a.userRemoveCommand())
}

// userTokenView is what adding a user or a new token answers. The JSON names are a contract.
type userTokenView struct {
	Name  string `json:"name"`
	Role  string `json:"role,omitempty"`
	Token string `json:"token,omitempty"` // shown this once; none for a password that was there before
	Index uint64 `json:"index"`
}

func (a *app) userAddCommand() *cobra.Command {
	var role, passwordFile, out string
	var namespaces []string
	cmd := &cobra.Command{
		Use:   "add NAME --role ROLE",
		Short: "Add a user, and show its token",
		Long: `add creates a user and prints its token once; the cluster stores only a hash. The token
is valid immediately. Redis clients and browsers send it as the password, lockcluster
reads it from --token-file, and programs send "Authorization: Bearer TOKEN".`,
		Example: `  lockcluster user add atlantis --role client --out atlantis.token
  lockcluster user add grafana --role viewer --namespace default`,
		Args: args(1, 1),
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&role, "role", "", "what the user may do: "+strings.Join(lockcluster.UserRoles(), ", "))
	f.StringSliceVar(&namespaces, "namespace", nil, "only in these `namespaces`: default is Redis database 0, db1 database 1 (default all)")
	f.StringVar(&passwordFile, "password-file", "", "`file` with a password that clients have already, in place of a new token; for roles viewer and client")
	addOutFlag(f, &out)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		if role == "" {
			return usagef("say what the user may do with --role: %s", strings.Join(lockcluster.UserRoles(), ", "))
		}
		r, err := lockcluster.ParseRole(role)
		if err != nil {
			return usagef("--role: %w", err)
		}
		if f.Changed("namespace") && len(namespaces) == 0 {
			return usagef("--namespace is empty: name one, or leave it out for a user of all namespaces")
		}
		token, shown := auth.NewToken(), true
		if passwordFile != "" {
			if shown = false; out != "" {
				return usagef("--out is for a new token, and --password-file for a password that is there: leave one of them out")
			}
			if token, err = readPassword(passwordFile, r); err != nil {
				return usagef("--password-file: %w", err)
			}
		}
		view := userTokenView{Name: words[0], Role: r.String()}
		return a.putUser(ctx, c, lockcluster.PutUser{Name: words[0], Condition: lockcluster.PutIfAbsent, Role: r, Namespaces: namespaces}, token, shown, out, view)
	})
}

func addOutFlag(f *pflag.FlagSet, out *string) {
	f.StringVar(out, "out", "", "write the token to a new `file` that only you can read, in place of printing it")
}

// passwordSizeMin is the least number of bytes of a password that was not made by "user add". The cluster keeps an
// unsalted hash of it, so whoever has a backup can try many passwords a second.
const passwordSizeMin = 16

// readPassword reads the password that a user with role r brings along.
func readPassword(path string, r lockcluster.Role) (string, error) {
	password, err := readSecret(path, "put the password in it, or leave --password-file out")
	switch {
	case err != nil:
		return "", err
	case auth.HasSecret(password):
		return "", errors.New("the file has a cluster key or a token, which is nobody's password: leave --password-file out")
	case r > lockcluster.RoleClient:
		return "", fmt.Errorf("role %s needs a token, because passwords can be guessed: leave --password-file out", r)
	case len(password) < passwordSizeMin:
		return "", fmt.Errorf("the password has %d bytes, and needs %d: leave --password-file out, and give clients the token that is printed", len(password), passwordSizeMin)
	}
	return password, nil
}

func (a *app) userRotateCommand() *cobra.Command {
	var revoke bool
	var out string
	cmd := &cobra.Command{
		Use:   "rotate NAME",
		Short: "Rotate a user's token",
		Long: `rotate creates a new token for a user and prints it once. The previous token stays
valid until the next rotation, so clients can switch without downtime. --revoke
revokes all other tokens immediately, also on open connections.`,
		Example: `  lockcluster user rotate atlantis
  lockcluster user rotate atlantis --revoke`,
		Args: args(1, 1),
	}
	cmd.Flags().SortFlags = false
	cmd.Flags().BoolVar(&revoke, "revoke", false, "revoke the user's other tokens immediately")
	addOutFlag(cmd.Flags(), &out)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		r := lockcluster.PutUser{Name: words[0], Condition: lockcluster.PutIfPresent, Revoke: revoke}
		err := a.putUser(ctx, c, r, auth.NewToken(), true, out, userTokenView{Name: words[0]})
		if err == nil && !revoke {
			say(a.Err, "the token of before stays good until the next rotate; older ones have ended\n")
		}
		return err
	})
}

// putUser sends r with the hash of a token, and shows the token if it is new, or writes it to a file.
func (a *app) putUser(ctx context.Context, c *connection, r lockcluster.PutUser, token string, shown bool, out string, view userTokenView) error {
	if auth.HasSecret(r.Name) {
		return usagef("NAME is the name of a user, not %s", r.Name)
	}
	if out == userfile.Stream {
		out = ""
	}
	if out != "" { // first: nobody could read the token any more
		if err := writeNew(out, token+"\n"); err != nil {
			return err
		}
	}
	hash := auth.HashToken(token)
	r.Token = hash[:]
	result, err := c.Do(ctx, lockcluster.RequestID{}, r)
	if err == nil && result.Status != lockcluster.StatusApplied {
		err = notDone(&result)
	}
	if err != nil {
		if out != "" && !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			_ = os.Remove(out)
		}
		return err
	}
	view.Index = result.Index
	if shown && out == "" {
		view.Token = token
	}
	return a.print(view, func(w io.Writer) {
		if out != "" {
			say(w, "wrote the token of user %s to %s\n", view.Name, out)
			return
		}
		if !shown {
			say(w, "user %s has the password of the file, which is good at once\n", view.Name)
			return
		}
		_, _ = io.WriteString(w, view.Token+"\n") // say would hide it
		say(a.Err, "this is the token of user %s; it is not shown again\n", view.Name)
	})
}

// notDone says why a request about a user was not carried out.
func notDone(result *lockcluster.Result) error {
	if result.Status == lockcluster.StatusNotFound {
		return fmt.Errorf("%s: \"lockcluster user list\" shows those that there are", visible(result.Text))
	}
	return errors.New(visible(cmp.Or(result.Text, "not done: "+result.Status.String())))
}

func (a *app) userRemoveCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:     "remove NAME",
		Short:   "Remove a user and revoke its tokens",
		Long:    "remove revokes all tokens of a user immediately, also on open connections. Its locks stay.",
		Example: "  lockcluster user remove grafana",
		Args:    args(1, 1),
	}, func(ctx context.Context, c *connection, words []string) error {
		result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.RemoveUser{Name: words[0]})
		if err != nil {
			return err
		}
		if result.Status != lockcluster.StatusApplied {
			return notDone(&result)
		}
		view := userTokenView{Name: words[0], Index: result.Index}
		return a.printText(view, "user %s is removed\n", view.Name)
	})
}

func (a *app) userListCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:     "list",
		Short:   "List users",
		Example: "  lockcluster user list",
		Args:    args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		users, err := c.Users(ctx)
		if err != nil {
			return err
		}
		return a.print(users, func(w io.Writer) {
			if len(users) == 0 {
				say(w, "no users: add one with \"lockcluster user add NAME --role ROLE\"\n")
				return
			}
			t := newTable(w, "NAME", "ROLE", "NAMESPACES", "TOKENS", "NEWEST TOKEN")
			for _, u := range users {
				t.row(u.Name, u.Role, cmp.Or(strings.Join(u.Namespaces, ", "), "all"), fmt.Sprint(u.Tokens), shortTime(u.RotatedAt))
			}
			t.flush()
		})
	})
}
