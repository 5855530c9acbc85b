package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cluster/transport"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/rpc"
)

// security is how the node knows others, and they know it.
type security struct {
	certificates *auth.Certificates // nil: nothing is encrypted
	users        *auth.Users        // nil: nobody has to say who it is
	redis        *auth.Users        // of the Redis server
}

// newSecurity reads the files that the settings name. renewed is called when the node has another certificate.
func newSecurity(s config.Server, renewed func(), logger *slog.Logger) (security, error) {
	warnExposed(s, logger)
	password, err := s.RESPPassword()
	if err != nil {
		return security{}, err
	}
	if s.Secure() {
		users := auth.NewUsers(false)
		certificates, err := openCertificates(s, renewed, logger)
		return security{certificates, users, users}, err
	}
	out := security{redis: auth.NewUsers(password == "")}
	if password != "" {
		name := s.RESPUsername
		if name == "" {
			name = lockcluster.AnyUser
		}
		out.redis.Fix(name, password, lockcluster.RoleClient)
	}
	if s.ClusterKeyFile != "" {
		out.users = auth.NewUsers(true)
		out.certificates, err = openCertificates(s, renewed, logger)
	}
	return out, err
}

func openCertificates(s config.Server, renewed func(), logger *slog.Logger) (*auth.Certificates, error) {
	return auth.Open(auth.Options{
		KeyFile: s.ClusterKeyFile, Node: s.NodeID, Hosts: hostsOf(s), CertFile: s.TLSCertFile, PrivateKeyFile: s.TLSKeyFile,
		Advertised: advertisedHosts(s), Plain: s.Insecure, Renewed: renewed, Logger: logger,
	})
}

// advertisedHosts returns the hosts to which the cluster sends clients of this node.
func advertisedHosts(s config.Server) (hosts []string) {
	for _, addr := range []string{s.GRPCAdvertise, s.HTTPAdvertise, s.RESPAdvertise} {
		if host, _, err := net.SplitHostPort(addr); err == nil && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// warnExposed logs which files with secrets others may read.
func warnExposed(s config.Server, logger *slog.Logger) {
	for _, path := range []string{s.ClusterKeyFile, s.TLSKeyFile, s.RESPPasswordFile} {
		if text := auth.Exposed(path); text != "" {
			logger.Warn("secret file is exposed", "advice", text)
		}
	}
}

// certificateWarning is how long before its end a certificate is complained about.
const certificateWarning = 14 * 24 * time.Hour

// checkCertificate reports that the files of key and certificate cannot be used any more, or that the certificate that
// clients are shown ends soon, or has ended.
func (s *security) checkCertificate(context.Context) error {
	if err := s.certificates.CheckServed(); err != nil {
		return fmt.Errorf("clients reject the certificate of --tls-cert-file: %w", err)
	}
	if problem := s.certificates.Problem(); problem != "" {
		return fmt.Errorf("the node still uses what it has read before: %s", problem)
	}
	ends := s.certificates.Expires()
	if ends.IsZero() || time.Until(ends) > certificateWarning {
		return nil
	}
	return fmt.Errorf("the certificate of --tls-cert-file, or an issuer in that file, expires on %s: put a new one in its place, the node reads it by itself", ends.UTC().Format(time.DateTime))
}

// halfWay reports whether the node has a key, and lets in who does not use it: a cluster learns to.
func (s *security) halfWay() bool { return s.certificates != nil && s.users != s.redis }

// checkRequired reports that the node lets in everybody.
func (s *security) checkRequired(context.Context) error {
	if s.halfWay() {
		return errors.New("whoever reaches the node may do everything, as an administrator: start it without --insecure as soon as its clients have users and certificates")
	}
	return nil
}

// hostsOf returns the names and addresses by which clients may know this node.
func hostsOf(s config.Server) []string {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	for _, addr := range []string{s.GRPCAddr, s.HTTPAddr, s.RESPAddr, s.RaftAdvertise, s.GRPCAdvertise, s.HTTPAdvertise, s.RESPAdvertise} {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "" {
			hosts = append(hosts, host)
		}
	}
	if name, err := os.Hostname(); err == nil {
		hosts = append(hosts, name)
	}
	for name := range strings.SplitSeq(s.TLSNames, ",") {
		if name = strings.TrimSpace(name); name != "" {
			hosts = append(hosts, name)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// catchUp has both servers look at the present users before they refuse a token.
func (s *security) catchUp(node rpc.Node) {
	for _, users := range []*auth.Users{s.redis, s.users} {
		if users != nil {
			users.CatchUp = func(ctx context.Context) error { return node.Read(ctx, func(state.Reader, uint64) {}) }
		}
	}
}

// setUsers has both servers know the users from now on.
func (s *security) setUsers(users []lockcluster.User) {
	s.redis.Replace(users)
	if s.users != nil {
		s.users.Replace(users)
	}
}

// raftSecurity encrypts the connections under Raft.
type raftSecurity struct {
	*auth.Certificates
	config *tls.Config
}

// Accept implements [transport.Security].
func (r raftSecurity) Accept(c net.Conn) net.Conn {
	return r.Certificates.Accept(c, r.config, []byte(transport.EncryptsMagic))
}
