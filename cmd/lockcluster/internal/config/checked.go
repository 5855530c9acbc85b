package config

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
)

// checks tell a wrong value of a setting by itself, whether it comes from a flag, the environment
// or a file. What several settings together do wrong, [Server.Complete] finds.
var checks = map[string]func(value string) error{
	"node-id":          cluster.CheckNodeID,
	initialCluster:     checkInitialCluster,
	"join":             eachOf(checkDialAddress),
	"tls-names":        eachOf(auth.CheckHost),
	"raft-addr":        checkListenAddress,
	"grpc-addr":        checkListenAddress,
	"http-addr":        checkListenAddress,
	"resp-addr":        checkListenAddress,
	"raft-advertise":   orNone(checkDialAddress),
	"grpc-advertise":   orNone(checkDialAddress),
	"http-advertise":   orNone(checkDialAddress),
	"resp-advertise":   orNone(checkDialAddress),
	"log-store":        oneOf(storage.WAL, storage.BoltDB),
	"election-timeout": checkElectionTimeout,
	"legacy-attach":    orNone(oneOf(AttachOwn, AttachFollow)),
	"log-format":       oneOf("json", "text"),
	"log-level":        oneOf("debug", "info", "warn", "error"),
}

// checked is a flag's value that refuses what cannot work. Space around a value does not count.
type checked struct {
	pflag.Value
	check func(value string) error
}

func (c checked) Set(text string) error {
	value := strings.TrimSpace(text)
	if c.check != nil {
		if err := c.check(value); err != nil {
			return err
		}
	}
	if err := c.Value.Set(value); err != nil {
		return fmt.Errorf("want true or false, got %q", text) // each other type has a check
	}
	return nil
}

func oneOf(allowed ...string) func(string) error {
	last := len(allowed) - 1
	return func(value string) error {
		if slices.Contains(allowed, value) {
			return nil
		}
		return fmt.Errorf("want %s or %s, got %q", strings.Join(allowed[:last], ", "), allowed[last], value)
	}
}

// orNone also allows the empty text, which is a setting that is not set.
func orNone(check func(string) error) func(string) error {
	return func(value string) error {
		if value == "" {
			return nil
		}
		return check(value)
	}
}

func checkInitialCluster(value string) error {
	members, err := cluster.ParseInitialCluster(value)
	if err != nil {
		return err
	}
	return cluster.CheckInitialCluster(members)
}

func checkElectionTimeout(value string) error {
	timeout, err := time.ParseDuration(value)
	if err != nil {
		return fmt.Errorf("want a time with its unit, such as 500ms, got %q", value)
	}
	return cluster.CheckElectionTimeout(timeout)
}
