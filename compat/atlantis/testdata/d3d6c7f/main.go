// A client program for release d3d6c7f. It must compile unchanged against every later version.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/atlantis"
	"github.com/lockcluster/lockcluster/rpc/client"
)

func main() {
	ctx, repo := context.Background(), os.Args[1]
	c, err := client.New(client.Config{Endpoints: os.Args[2:]})
	check(err)
	defer c.Close()
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: repo, Path: ".", Workspace: "default"}
	res, err := c.Acquire(ctx, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{Repo: repo, Pull: 7}})
	check(err)
	fmt.Println(res.Status)

	database, err := atlantis.Dial(os.Args[2:]...)
	check(err)
	defer database.Close()
	locks, err := database.List()
	check(err)
	for lock, err := range c.ListLocks(ctx, client.LockFilter{Repo: repo}) {
		check(err)
		seen := false
		for _, l := range locks {
			seen = seen || l.Project.RepoFullName == repo && l.Pull.Num == 7
		}
		fmt.Println(lock.Key.Text(), seen)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
