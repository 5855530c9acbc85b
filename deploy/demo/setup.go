package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// terraformScript answers the commands of Atlantis's default workflow.
const terraformScript = `#!/bin/sh
case $1 in
version) echo "Terraform v1.11.4" ;;
workspace) echo default ;;
init) ;;
plan)
  while [ "$1" != -out ]; do shift; done
  cp main.tf "$2" && echo "Plan: 1 to add, 0 to change, 0 to destroy." ;;
apply)
  for plan; do :; done
  cmp "$plan" main.tf && echo "Apply complete! Resources: 1 added, 0 changed, 0 destroyed." ;;
*) exit 1 ;;
esac
`

// Node i of "lockcluster dev" listens on the base port + i, and on three more ports at this distance. gRPC is the second.
const (
	nodeCount = 3
	portStep  = 100
)

func (d *demo) startNodes(ctx context.Context) error {
	say("Starting %d lockcluster nodes.", nodeCount)
	base, err := freeBasePort()
	if err != nil {
		return err
	}
	var endpoints []string
	for i := range nodeCount {
		endpoints = append(endpoints, loopback(base+portStep+i+1))
	}
	d.env = append(d.env, "LOCKCLUSTER_ENDPOINTS="+strings.Join(endpoints, ","))
	if err := d.start("nodes", d.lockcluster, "dev", "--base-port="+strconv.Itoa(base), "--data-dir="+filepath.Join(d.dir, "nodes")); err != nil {
		return err
	}
	return d.await(ctx, "the nodes", func() bool {
		_, err := d.command(ctx, "locks", "list")
		return err == nil
	})
}

func (d *demo) startReplicas(ctx context.Context) error {
	say("Starting two unmodified Atlantis replicas under agents. GitHub is a local fake, and a script stands in for Terraform.")
	if err := os.WriteFile(filepath.Join(d.dir, "terraform"), []byte(terraformScript), 0o700); err != nil {
		return err
	}
	d.env = append(d.env, d.forge.AtlantisEnv()...)
	for _, name := range []string{"a", "b"} {
		if err := d.startReplica(ctx, name); err != nil {
			return err
		}
	}
	return d.show(ctx, "replicas", "list")
}

func (d *demo) startReplica(ctx context.Context, name string) error {
	port, err := freeBasePort()
	if err != nil {
		return err
	}
	addr := loopback(port + 1)
	d.urls[name] = "http://" + addr
	args := []string{
		"agent", "--name=" + name, "--listen=" + addr, "--grace=" + grace.String(), "--stop-timeout=5s", "--stop-delay=0", "--",
		d.atlantis, "server", "--data-dir=" + filepath.Join(d.dir, name), "--automerge", "--tf-download=false",
	}
	if err := d.start(name, d.lockcluster, append(args, d.forge.AtlantisFlags()...)...); err != nil {
		return err
	}
	return d.await(ctx, "replica "+name, func() bool { return isReady(ctx, d.urls[name]) })
}

func isReady(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/readyz", nil)
	if err != nil {
		return false
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// freeBasePort returns a base port whose nodes' ports are free. They are below the ephemeral range.
func freeBasePort() (int, error) {
	for range 100 {
		base, free := 10000+rand.IntN(9000), true
		for n := 0; n < 4*nodeCount && free; n++ {
			l, err := net.Listen("tcp", loopback(base+n/nodeCount*portStep+n%nodeCount+1))
			free = err == nil && l.Close() == nil
		}
		if free {
			return base, nil
		}
	}
	return 0, errors.New("found no free ports on 127.0.0.1")
}
