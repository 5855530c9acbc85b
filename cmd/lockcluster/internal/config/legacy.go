package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/lockcluster/lockcluster/backends/redis"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

// The kinds of legacy system, and the ways to attach a BoltDB file.
const (
	LegacyKindBoltDB = "boltdb"
	LegacyKindRedis  = "redis"

	AttachOwn    = "own"
	AttachFollow = "follow"
)

// LegacyKind returns the kind of the legacy system that this node was given,
// empty for none. A boltdb one may be at another node.
func (s *Server) LegacyKind() string {
	switch {
	case s.LegacyBoltDB != "":
		return LegacyKindBoltDB
	case s.LegacyRedis != "":
		return LegacyKindRedis
	}
	return ""
}

// Site is what the settings can be checked against before the node runs. A node
// without a legacy system does not know of one at another node.
func (s *Server) Site() bridge.Site {
	nodes := 0
	if s.InitialCluster != "" {
		nodes = strings.Count(s.InitialCluster, ",") + 1
	}
	kind := s.LegacyKind()
	return bridge.Site{Offline: kind == "", Nodes: nodes, Legacy: kind}
}

// checkStores checks where the legacy system is, and the Redis of the enhanced one. No error repeats the URL: it may hold a password.
func (s *Server) checkStores() error {
	switch {
	case s.LegacyBoltDB != "" && s.LegacyRedis != "":
		return errors.New("--legacy-boltdb and --legacy-redis are both given: Atlantis has one store, give the one that it uses")
	case s.LegacyAttach != "" && s.LegacyBoltDB == "":
		return errors.New("--legacy-attach says how --legacy-boltdb is used: give that too, or leave it out")
	case s.LegacyBoltDB != "" && s.LegacyAttach == "":
		s.LegacyAttach = AttachOwn
	}
	if s.Settings.Embedded() == LegacyKindRedis && s.Settings.RedisURL() != "" {
		if _, err := redis.ParseURL(s.Settings.RedisURL()); err != nil {
			return fmt.Errorf("enhanced-locking.redis-addr: %w", err)
		}
	}
	if s.LegacyRedis != "" {
		address, err := redis.ParseURL(s.LegacyRedis)
		if err != nil {
			return fmt.Errorf("--legacy-redis: %w: want redis://HOST:PORT/DB, or rediss:// for TLS", err)
		}
		if u, err := url.Parse(address.String()); err == nil && u.Host == s.RESPAddr {
			return errors.New("--legacy-redis is this node's own --resp-addr: name the Redis that Atlantis has used so far")
		}
	}
	return nil
}

// File is what a YAML file says by itself, without the environment and flags.
type File struct {
	Node     Server      // the node's own settings; Settings are those of the blocks
	Site     bridge.Site // what these were checked against
	Given    int         // how many of the node's own settings were checked
	Missing  []string    // what a start needs and the file has not; flags or the environment may
	Problems bridge.Problems
}

// CheckFile reads a YAML file of a node as "config validate" does. With onlyLocks the node's own settings are
// not checked. start reports what else would keep a node with these settings from starting; it is asked
// if the file has all that a start needs. The error is for a file that could not be read at all.
func CheckFile(path string, onlyLocks bool, start func(Server) error) (File, error) {
	read, err := readFile(path)
	if err != nil {
		return File{}, err
	}
	f := File{Problems: read.problems}
	if !onlyLocks {
		f.Given = len(read.node)
	}
	read.node.apply(f.Node.flags())
	f.Node.Settings = read.cluster
	f.Site = f.Node.Site()
	for _, name := range []string{"node-id", "data-dir"} {
		if _, has := read.node[name]; !has && !onlyLocks {
			f.Missing = append(f.Missing, name)
		}
	}
	switch {
	case onlyLocks || len(f.Problems) > 0:
	case len(f.Missing) > 0:
		err = f.Node.checkStores()
	default:
		whole := f.Node
		if err = whole.Complete(); err == nil {
			err = start(whole)
		}
	}
	var wrong bridge.Problems
	if err != nil && !errors.As(err, &wrong) {
		f.Problems = append(f.Problems, &bridge.Problem{Place: bridge.Place{File: path, Line: read.lineOf(err.Error())}, Text: err.Error()})
	}
	if errors.As(bridge.Check(read.cluster, f.Site), &wrong) {
		f.Problems = append(f.Problems, wrong...)
	}
	return f, nil
}

// lineOf returns the line of the first setting that text names by its flag, else that of the beginning.
func (f *file) lineOf(text string) int {
	for word := range strings.FieldsSeq(text) {
		if line := f.lines[strings.Trim(word, "-:,;.")]; line > 0 && strings.HasPrefix(word, "--") {
			return line
		}
	}
	return 1
}
