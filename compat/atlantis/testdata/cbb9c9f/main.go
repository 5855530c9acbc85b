// A client program for release cbb9c9f. It must compile unchanged against every later version.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc"
)

func main() {
	ctx, repo := context.Background(), os.Args[1]
	c, err := rpc.Dial(ctx, rpc.ClientConfig{Endpoints: os.Args[2:]})
	check(err)
	defer c.Close()
	priority, err := lockcluster.ParsePriority("normal")
	check(err)
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: repo, Path: ".", Workspace: "default"}
	res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "ci"}, Priority: priority})
	check(err)
	fmt.Println(res.Status)
	for lock, err := range c.ListLocks(ctx, rpc.LockFilter{Repo: repo}) {
		check(err)
		token, err := lockcluster.ParseToken(lock.Token.String())
		check(err)
		fmt.Println(lock.Key.Text(), token == res.Lock.Token)
	}
	_, _, err = c.CollectLocks(ctx, rpc.LockFilter{}, rpc.Stale())
	check(err)
}

func check(err error) {
	var unknown *rpc.OutcomeUnknownError
	switch {
	case errors.As(err, &unknown):
		log.Fatalf("retry %v: %v", unknown.ID, err)
	case err != nil:
		log.Fatal(err)
	}
}
