package config

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// checkListenAddress rejects an address with a malformed host or port.
func checkListenAddress(addr string) error {
	if err := cluster.CheckAddress(addr); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)
	if _, err := net.LookupPort("tcp", port); err != nil {
		return fmt.Errorf("address %q: want a port number", addr)
	}
	if host, _, _ = strings.Cut(host, "%"); host != "" { // without an IPv6 zone
		return auth.CheckHost(host)
	}
	return nil
}

// checkDialAddress also rejects port 0, which only a listener can use.
func checkDialAddress(addr string) error {
	if strings.HasSuffix(addr, ":0") {
		return fmt.Errorf("address %q: nobody can connect to port 0", addr)
	}
	return checkListenAddress(addr)
}

// eachOf applies a check to each part of a list that is separated by commas.
func eachOf(check func(string) error) func(string) error {
	return func(list string) error {
		for part := range strings.SplitSeq(list, ",") {
			if err := orNone(check)(strings.TrimSpace(part)); err != nil {
				return err
			}
		}
		return nil
	}
}

// overlap reports whether two listeners cannot both be opened.
func overlap(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	return portA == portB && portA != "0" && (hostA == hostB || isWildcard(hostA) || isWildcard(hostB))
}

// CheckPaths rejects a path that can never serve its setting. A missing data directory or legacy file is no error.
func (s *Server) CheckPaths() error {
	for _, p := range [][2]string{{"data-dir", s.DataDir}, {"legacy-boltdb", s.LegacyBoltDB}} {
		if _, err := os.Stat(p[1]); err != nil && strings.HasPrefix(p[1], "~/") {
			return fmt.Errorf("--%s %s: only a shell expands ~: give the full path", p[0], p[1])
		}
	}
	if _, err := os.Stat(s.DataDir + "/"); errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("--data-dir %s is a file, or below one: give a directory", s.DataDir)
	}
	if info, err := os.Stat(s.LegacyBoltDB); err == nil && info.IsDir() {
		return fmt.Errorf("--legacy-boltdb: %w", userfile.Directory(s.LegacyBoltDB))
	}
	for _, p := range [][2]string{
		{"cluster-key-file", s.ClusterKeyFile}, {"tls-cert-file", s.TLSCertFile}, {"tls-key-file", s.TLSKeyFile}, {"resp-password-file", s.RESPPasswordFile},
	} {
		if userfile.ReadsOnce(p[1]) {
			return fmt.Errorf("--%s %s is not a regular file: a node reads it more than once", p[0], p[1])
		}
	}
	return nil
}
