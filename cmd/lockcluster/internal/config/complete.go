package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// Complete fills the advertised addresses in and reports the first setting
// that does not go with the others, with what to change. It reads nothing but names from DNS.
//
// An address is advertised as it is listened on. Where that is a wildcard
// (0.0.0.0, ::, no host), the raft address comes from this node's entry in
// --initial-cluster, and the other servers take over its host.
func (s *Server) Complete() error {
	if usable := s.Settings.For(s.Site()); len(usable) < len(s.Settings) {
		s.Settings, s.BackendIgnored = usable, true
	}
	switch {
	case s.NodeID == "":
		return errors.New("node id is not set: give --node-id")
	case s.DataDir == "" && s.Settings.Embedded() != LegacyKindRedis: // which needs no disk
		return errors.New("data directory is not set: give --data-dir")
	case s.RESPUsername != "" && s.RESPPasswordFile == "":
		return errors.New("--resp-username needs --resp-password-file")
	}
	if err := s.checkSecurity(); err != nil {
		return err
	}
	if err := s.checkListeners(); err != nil {
		return err
	}
	if err := s.checkStores(); err != nil {
		return err
	}
	if err := bridge.Check(s.Settings, s.Site()); err != nil {
		return err
	}
	return s.advertise()
}

// checkSecurity refuses settings that would have no effect, or not the one that they seem to have.
func (s *Server) checkSecurity() error {
	switch {
	case (s.TLSCertFile == "") != (s.TLSKeyFile == ""):
		return errors.New("--tls-cert-file and --tls-key-file belong together: give both")
	case s.ClusterKeyFile == "" && s.TLSCertFile+s.TLSNames != "":
		return errors.New("--tls-cert-file and --tls-names need --cluster-key-file: without a cluster key nothing is encrypted; make one with \"lockcluster keygen\"")
	case s.TLSCertFile != "" && s.TLSNames != "":
		return errors.New("--tls-names is for the certificate that the cluster makes itself: what --tls-cert-file names has its own")
	case s.OpenMetrics && s.ClusterKeyFile == "":
		return errors.New("--open-metrics needs --cluster-key-file: without a cluster key everybody sees /metrics")
	case s.Secure() && s.RESPPasswordFile != "":
		return fmt.Errorf("--resp-password-file is for clusters without a key: with one, each client has a user of its own, so leave it out. "+
			"To keep this password, first: lockcluster user add %s --role client --password-file %s", cmp.Or(s.RESPUsername, "atlantis"), s.RESPPasswordFile)
	}
	return nil
}

// Secure reports whether everybody has to say who it is, over encrypted connections.
func (s *Server) Secure() bool { return s.ClusterKeyFile != "" && !s.Insecure }

// listener is one address of the node.
type listener struct {
	flag      string // of the address, without "-addr"
	addr      string
	advertise *string
}

func (s *Server) listeners() []listener {
	all := []listener{
		{"raft", s.RaftAddr, &s.RaftAdvertise},
		{"grpc", s.GRPCAddr, &s.GRPCAdvertise},
		{"http", s.HTTPAddr, &s.HTTPAdvertise},
		{"resp", s.RESPAddr, &s.RESPAdvertise},
	}
	if s.Settings.Embedded() != "" {
		return all[1:] // there is no Raft
	}
	return all
}

// checkListeners refuses the same address twice, and addresses that other
// machines reach without a cluster key, unless that was asked for.
func (s *Server) checkListeners() error {
	all := s.listeners()
	for i, l := range all {
		host, _, err := net.SplitHostPort(l.addr)
		if err != nil {
			return fmt.Errorf("--%s-addr: %w", l.flag, err)
		}
		for _, other := range all[:i] {
			if overlap(other.addr, l.addr) {
				return fmt.Errorf("--%s-addr and --%s-addr are both %s: give each its own port", other.flag, l.flag, l.addr)
			}
		}
		if !s.Insecure && s.ClusterKeyFile == "" && !isLoopback(host) {
			return fmt.Errorf("--%s-addr %s can be reached from other machines, without TLS and authentication: "+
				"make a key with \"lockcluster keygen\" and give it to each node with --cluster-key-file, "+
				"or accept that everyone who reaches it can read and release every lock with --insecure", l.flag, l.addr)
		}
	}
	return nil
}

// isLoopback reports whether host names this machine's loopback and nothing
// else.
func isLoopback(host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		return ip.IsLoopback()
	}
	if host == "" {
		return false
	}
	ips, err := net.LookupIP(host)
	if err != nil || len(ips) == 0 {
		return false
	}
	for _, ip := range ips {
		if !ip.IsLoopback() {
			return false
		}
	}
	return true
}

func (s *Server) advertise() error {
	host := ""
	for _, l := range s.listeners() {
		bindHost, port, err := net.SplitHostPort(l.addr)
		if err != nil {
			return fmt.Errorf("--%s-addr %q: %w", l.flag, l.addr, err)
		}
		switch {
		case *l.advertise != "":
		case !isWildcard(bindHost):
			*l.advertise = l.addr
		case l.flag == "raft":
			*l.advertise = memberAddr(s.InitialCluster, s.NodeID)
		case host != "":
			*l.advertise = net.JoinHostPort(host, port)
		}
		advertised, _, err := net.SplitHostPort(*l.advertise)
		if err != nil || isWildcard(advertised) {
			return fmt.Errorf("--%s-addr %s listens on every address, so others must be told one: give --%[1]s-advertise host:port", l.flag, l.addr)
		}
		if l.flag == "raft" {
			host = advertised
		}
	}
	return nil
}

func isWildcard(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// memberAddr returns the address of node id in "n1=host:port,n2=host:port".
func memberAddr(list, id string) string {
	for part := range strings.SplitSeq(list, ",") {
		if name, addr, ok := strings.Cut(strings.TrimSpace(part), "="); ok && name == id {
			return addr
		}
	}
	return ""
}

// RESPPassword reads the password file; empty without one. Line breaks at
// the end do not belong to the password.
func (s *Server) RESPPassword() (string, error) {
	if s.RESPPasswordFile == "" {
		return "", nil
	}
	password, err := userfile.ReadSecret(s.RESPPasswordFile, "put the password in it, or leave --resp-password-file out")
	if err != nil {
		return "", fmt.Errorf("--resp-password-file: %w", err)
	}
	return password, nil
}
