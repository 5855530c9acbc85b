package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/reload"
	"github.com/lockcluster/lockcluster/internal/userfile"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const tokenPoll = time.Second

// followCA makes each new connection to a node use the current --ca-file. A cluster key reloads itself.
func (f *agentFlags) followCA() error {
	if f.cluster.ca == "" || f.cluster.clusterKey != "" || userfile.ReadsOnce(f.cluster.ca) {
		return nil
	}
	file := &reload.Files[*tls.Config]{
		Paths: []string{f.cluster.ca}, Log: f.Log, Parse: func(texts [][]byte) (*tls.Config, error) { return auth.ClientConfig(texts[0]) },
	}
	f.Client.CurrentTLS = file.Current
	_, err := file.Get()
	return err
}

// followToken polls --token-file until stop is called. A token has no syntax that would show that it is half-written,
// so a new one is used only once the cluster has accepted it.
func (f *agentFlags) followToken() (stop func()) {
	if f.cluster.token == "" || userfile.ReadsOnce(f.cluster.token) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	initial := f.Client
	var current atomic.Pointer[string]
	current.Store(&initial.Token)
	f.Client.CurrentToken = func() string { return *current.Load() }
	file := &reload.Files[string]{Paths: []string{f.cluster.token}, Log: f.Log, Parse: func(texts [][]byte) (string, error) {
		token := userfile.TrimSecret(string(texts[0]))
		if token == *current.Load() {
			return token, nil
		}
		return token, tryToken(ctx, initial, token)
	}}
	var polling sync.WaitGroup
	polling.Go(func() {
		for ctx.Err() == nil {
			if token, err := file.Get(); err == nil {
				current.Store(&token)
			}
			select {
			case <-ctx.Done():
			case <-time.After(tokenPoll):
			}
		}
	})
	return func() {
		cancel()
		polling.Wait()
	}
}

func tryToken(ctx context.Context, cfg client.Config, token string) error {
	if token == "" {
		return errors.New("the file is empty")
	}
	cfg.Token, cfg.FixedEndpoints = token, true
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Status(ctx, true)
	return err
}
