package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
)

// agentUser is the user that agent-init adds.
const agentUser = "agents"

func (a *app) agentInitCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "agent-init DIR",
		Short: "Prepare a directory for an agent, as an init container",
		Long: `agent-init copies this program to DIR/lockcluster and writes the cluster's CA to
DIR/ca.pem, so that the agent runs in an unmodified Atlantis image and without
the cluster key. If the cluster does not accept the token in --token-file, it
adds the user "` + agentUser + `" with that token and the role client. It is idempotent.`,
		Example: `  lockcluster agent-init /lockcluster --cluster-key-file cluster.key --token-file agent.token`,
		Args:    args(1, 1),
		RunE: func(cmd *cobra.Command, words []string) error {
			if err := f.complete(a.environ); err != nil {
				return err
			}
			if words[0] == "" || f.token == "" {
				return usagef("give DIR, and the agent's token with --token-file (%s)", tokenFileEnv)
			}
			certificates, err := a.openKey(f.clusterKey)
			if err != nil {
				return err
			}
			token, err := readSecret(f.token, "write a random token into it")
			if err != nil {
				return usagef("--token-file: %w", err)
			}
			if _, err := auth.Open(auth.Options{KeyFile: f.token}); err == nil || len(token) < passwordSizeMin {
				return usagef("--token-file: want a random token of at least %d bytes that is not a cluster key", passwordSizeMin)
			}
			if err := installAgent(words[0], certificates.CAs()); err != nil {
				return fmt.Errorf("prepare %s: %w", words[0], err)
			}
			if err := a.registerToken(cmd.Context(), f, token); err != nil {
				return err
			}
			return a.printText(map[string]string{"directory": words[0]}, "prepared %s\n", words[0])
		},
	}
	a.addClientFlags(cmd.Flags(), &f)
	return cmd
}

// installAgent writes the running program and the CA into dir.
func installAgent(dir string, ca []byte) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}
	self, err := os.Open(path)
	if err != nil {
		return err
	}
	defer self.Close()
	// Renaming also replaces a copy that is running.
	f, err := os.CreateTemp(dir, ".lockcluster-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = io.Copy(f, self)
	if err = errors.Join(err, f.Chmod(0o755), f.Close()); err != nil {
		return err
	}
	return errors.Join(os.Rename(f.Name(), filepath.Join(dir, "lockcluster")), os.WriteFile(filepath.Join(dir, "ca.pem"), ca, 0o644))
}

// registerToken adds the agents' user unless the cluster accepts the token already. It never replaces a token.
func (a *app) registerToken(ctx context.Context, user clientFlags, token string) error {
	user.set = nil // the environment has been read, and must not give admin the token again
	admin := user
	admin.token = ""
	var result lockcluster.Result
	hash := auth.HashToken(token)
	if err := a.call(ctx, &admin, 0, func(ctx context.Context, c *connection) (err error) {
		result, err = c.Do(ctx, lockcluster.RequestID{},
			lockcluster.PutUser{Name: agentUser, Condition: lockcluster.PutIfAbsent, Role: lockcluster.RoleClient, Token: hash[:]})
		return err
	}); err != nil {
		return err
	}
	if result.Status == lockcluster.StatusApplied {
		say(a.Err, "added user %s with the token of --token-file\n", agentUser)
		return nil
	}
	// The user or the token exists. Any read shows whether the token is valid.
	if err := a.call(ctx, &user, 0, func(ctx context.Context, c *connection) error {
		_, err := c.Status(ctx, false)
		return err
	}); err != nil {
		return fmt.Errorf("add user %s: %w; with the token of --token-file: %v", agentUser, notDone(&result), err)
	}
	return nil
}
