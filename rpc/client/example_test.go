package client_test

import (
	"context"
	"fmt"
	"log"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// This example runs against "lockcluster dev".
func ExampleMutex() {
	c, err := client.New(client.Config{Endpoints: []string{"127.0.0.1:7101"}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := backUp(context.Background(), c); err != nil {
		log.Print(err)
	}
}

func backUp(ctx context.Context, c *client.Client) error {
	m := c.NewMutex(lockcluster.Key{Repo: "jobs/backup"}, client.MutexConfig{Reason: "nightly backup"})
	if err := m.Lock(ctx); err != nil {
		return err
	}
	for part := range 3 {
		select {
		case <-m.Lost():
			return m.Unlock(ctx) // client.ErrLockLost
		default:
			fmt.Println("writing part", part, "with fencing token", m.Token())
		}
	}
	return m.Unlock(ctx)
}
