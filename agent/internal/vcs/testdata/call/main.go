// Command call runs the agent's forge client for compat/atlantis/forges, which cannot import it.
//
//	call HOST REPO COMMENT DESCRIPTION atlantis server FLAGS...
package main

import (
	"context"
	"errors"
	"log"
	"net"
	"os"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

func main() {
	// Without DNS, a request that misses the recorder cannot leave this machine.
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	settings, err := child.ReadSettings(os.Args[5:], os.Environ())
	if err != nil {
		log.Fatal(err)
	}
	ctx, c, p := context.Background(), vcs.New(settings.VCS, nil), vcs.Pull{Host: os.Args[1], Repo: os.Args[2], Number: 7}
	state, err := c.State(ctx, p)
	err = errors.Join(err, c.Comment(ctx, p, os.Args[3]), c.FailChecks(ctx, p, []string{"plan"}, os.Args[4]))
	if err != nil || state != vcs.Open {
		log.Fatalf("state %d, error %v", state, err)
	}
}
