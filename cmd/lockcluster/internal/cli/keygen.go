package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// keygenView is what keygen answers. The JSON names are a contract.
type keygenView struct {
	File string `json:"file,omitempty"`
	Key  string `json:"key,omitempty"` // if it was written to no file
}

func (a *app) keygenCommand() *cobra.Command {
	var ifMissing bool
	cmd := &cobra.Command{
		Use:   "keygen [FILE]",
		Short: "Generate a cluster key",
		Long: `keygen generates the cluster key and writes it to a new FILE that only you can read,
or to standard output. Copy it to each node and pass it as --cluster-key-file. All
traffic is then encrypted, and all clients must authenticate. The key grants full access.`,
		Example: `  lockcluster keygen cluster.key`,
		Args:    args(0, 1),
		RunE: func(_ *cobra.Command, words []string) error {
			text := auth.NewKey().Text() + "\n"
			if len(words) == 0 || words[0] == userfile.Stream {
				return a.print(keygenView{Key: strings.TrimSpace(text)}, func(w io.Writer) {
					_, _ = io.WriteString(w, text) // say would hide it
				})
			}
			made := func() error { return a.print(keygenView{File: words[0]}, func(io.Writer) {}) }
			if words[0] == "" {
				return usagef("FILE is empty: name a new file")
			}
			if auth.HasSecret(words[0]) {
				return usagef("FILE is the name of a file, not %s", words[0])
			}
			if _, err := os.Stat(words[0]); err == nil && ifMissing {
				if _, err := auth.Open(auth.Options{KeyFile: words[0]}); err != nil {
					return fmt.Errorf("%w; if no node uses the file, remove it and repeat this", err)
				}
				return made()
			}
			if err := writeNew(words[0], text); err != nil {
				return err
			}
			say(a.Err, "wrote a new cluster key to %s; copy it to each node, and start that with --cluster-key-file\n", words[0])
			return made()
		},
	}
	cmd.Flags().BoolVar(&ifMissing, "if-missing", false, "do nothing if FILE has a key already")
	return cmd
}

// writeNew writes a secret to a file that does not exist.
func writeNew(path, text string) error {
	err := auth.WriteNew(path, text)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists, and is left as it is: name another file, or remove it if nobody uses it", path)
	}
	return err
}

func (a *app) tlsCommand() *cobra.Command {
	return group(&cobra.Command{Use: "tls", Short: "Print the CA, and check a key rotation"}, a.tlsCACommand(), a.tlsCheckCommand())
}

// openKey reads the cluster key that a flag or else the environment names.
func (a *app) openKey(flag string) (*auth.Certificates, error) {
	path := a.keyFile(flag)
	if path == "" {
		return nil, usagef("--cluster-key-file is missing: name the file with the cluster key (%s)", keyFileEnv)
	}
	certificates, err := auth.Open(auth.Options{KeyFile: path})
	if err != nil {
		return nil, usagef("--cluster-key-file: %w", err)
	}
	return certificates, nil
}

// tlsCheckView is what check says of a node. The JSON names are a contract.
type tlsCheckView struct {
	Node     string   `json:"node"`
	Address  string   `json:"address"`
	Shown    string   `json:"shown"`    // the key by which others know the node; empty: none of the file
	Accepted []string `json:"accepted"` // the keys that the node accepts, first those of the file
	Problem  string   `json:"problem,omitempty"`
}

// tlsChecked is what check answers.
type tlsChecked struct {
	Keys  []string       `json:"keys"` // of the file, in its order: the first is in use for new connections
	Nodes []tlsCheckView `json:"nodes"`
}

// converged reports whether all nodes use the keys as the file says.
func (c *tlsChecked) converged() bool {
	return !slices.ContainsFunc(c.Nodes, func(n tlsCheckView) bool { return n.Problem != "" })
}

func (a *app) tlsCheckCommand() *cobra.Command {
	var where clientFlags
	var wait bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Show which cluster keys each node uses",
		Long: `check connects to each node with each key in the file, and shows which key the node
presents and which it accepts. Key names are not secret. The exit code is 3 unless all
nodes present the first key and accept exactly the keys in the file. --wait waits for
that; the next step of a key rotation is then safe (docs/SECURITY.md).`,
		Example: `  lockcluster tls check --cluster-key-file cluster.key`,
		Args:    args(0, 0),
		RunE: a.withClient(&where, func(ctx context.Context, c *connection, _ []string) error {
			certificates, err := a.openKey(where.clusterKey)
			if err != nil {
				return err
			}
			var endpoints []string
			if where.fromEnv || where.set("endpoints") {
				endpoints = where.endpoints
			}
			answer, err := c.checkKeys(ctx, certificates, endpoints)
			for wait && err == nil && !answer.converged() {
				select {
				case <-time.After(time.Second):
				case <-ctx.Done():
					return errors.New("not all nodes use the keys of the file yet: \"lockcluster tls check\" without --wait shows which; see that each has the file, and that its user may read it")
				}
				answer, err = c.checkKeys(ctx, certificates, endpoints)
			}
			if err != nil {
				return err
			}
			err = a.print(answer, func(w io.Writer) {
				say(w, "keys in the file: %s\n\n", strings.Join(answer.Keys, ", "))
				t := newTable(w, "NODE", "KNOWN BY", "ACCEPTS", "PROBLEM")
				for _, n := range answer.Nodes {
					t.row(n.Node, n.Shown, strings.Join(n.Accepted, ", "), n.Problem)
				}
				t.flush()
			})
			if err == nil && !answer.converged() {
				return silent(exitRefused)
			}
			return err
		}),
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until all nodes use the keys of the file, at most --timeout")
	a.addClientFlags(cmd.Flags(), &where)
	return cmd
}

// checkKeys asks each node which keys it uses. Members that have never told their gRPC addresses are asked at the
// endpoints.
func (c *connection) checkKeys(ctx context.Context, certificates *auth.Certificates, endpoints []string) (*tlsChecked, error) {
	s, err := c.Status(ctx, false)
	if err != nil {
		return nil, err
	}
	answer, unknown := &tlsChecked{Keys: certificates.KeyIDs()}, false
	for _, m := range s.Members {
		endpoints = slices.DeleteFunc(slices.Clone(endpoints), func(addr string) bool { return addr == m.GRPCAddr })
		v := tlsCheckView{Node: m.ID, Address: m.GRPCAddr, Accepted: []string{}}
		if m.GRPCAddr == "" {
			unknown, v.Problem = true, "its gRPC address is not known yet: try again in some seconds"
		} else {
			v.probe(ctx, certificates)
		}
		answer.Nodes = append(answer.Nodes, v)
	}
	for _, addr := range endpoints {
		if unknown {
			v := tlsCheckView{Node: "at " + addr, Address: addr, Accepted: []string{}}
			v.probe(ctx, certificates)
			answer.Nodes = append(answer.Nodes, v)
		}
	}
	return answer, nil
}

// probe asks the node at v.Address.
func (v *tlsCheckView) probe(ctx context.Context, certificates *auth.Certificates) {
	ctx, cancel := context.WithTimeout(ctx, askedTimeout)
	defer cancel()
	shown, accepted, err := certificates.Probe(ctx, v.Address)
	v.Shown, v.Accepted = shown, append(v.Accepted, accepted...)
	switch keys := certificates.KeyIDs(); {
	case err != nil:
		v.Problem = err.Error()
	case len(accepted) > len(keys):
		v.Problem = "it accepts a key that is not in the file: give it the same file"
	case shown != keys[0] || !slices.Equal(accepted, keys):
		v.Problem = "it does not use the keys as the file says"
	}
}

func (a *app) tlsCACommand() *cobra.Command {
	var file string
	var names []string
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Print the cluster's CA certificates",
		Long: `ca prints the cluster's CA certificates (PEM), which are derived from the cluster key
and are not secret. Clients verify nodes with them: lockcluster with --ca-file,
redis-cli with --cacert, and Atlantis with SSL_CERT_DIR.

Give --name for an Atlantis. It and its Terraform trust SSL_CERT_DIR for every host, so
without name constraints the cluster key could impersonate GitHub or a cloud provider.`,
		Example: `  lockcluster tls ca --cluster-key-file cluster.key --name locks.example.com > ca.pem`,
		Args:    args(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			certificates, err := a.openKey(file)
			if err != nil {
				return err
			}
			a.warnExposed(a.keyFile(file))
			cas := certificates.CAs()
			if cmd.Flags().Changed("name") {
				if cas, err = certificates.ConstrainedCAs(names); err != nil {
					return usagef("--name: %w", err)
				}
			}
			return a.print(map[string]string{"certificates": string(cas)}, func(w io.Writer) {
				_, _ = w.Write(cas)
			})
		},
	}
	addKeyFlag(cmd.Flags(), &file)
	cmd.Flags().StringSliceVar(&names, "name", nil, "restrict the CA to these DNS `names` of the nodes (their --tls-names) and subdomains (default any host)")
	return cmd
}
