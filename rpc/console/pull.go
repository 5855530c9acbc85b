package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/httpjson"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// PullAPI serves [agent.Admin.Show] as JSON, for the query parameters repo, pull and namespace. Viewers cannot
// read the records behind it, so connect returns a client that can. The caller must admit only viewers of all namespaces.
func PullAPI(connect func() (*client.Client, error)) http.Handler {
	return &pullAPI{connect, make(chan struct{}, pagesAtOnce)}
}

type pullAPI struct {
	connect func() (*client.Client, error)
	busy    chan struct{}
}

// ServeHTTP implements [http.Handler].
func (p *pullAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !httpjson.GetOnly(w, r) {
		return
	}
	var body bytes.Buffer
	details, err := p.read(r.Context(), r.URL.Query())
	if err == nil {
		err = httpjson.Encode(&body, details)
	}
	switch {
	case errors.Is(err, agent.ErrUnknownPull):
		httpjson.Error(w, http.StatusNotFound, err.Error())
	case err != nil:
		httpjson.Error(w, statusOf(err), err.Error())
	default:
		httpjson.Send(w, http.StatusOK, "application/json", body.Bytes())
	}
}

func (p *pullAPI) read(ctx context.Context, q url.Values) (agent.PullDetails, error) {
	namespace := cmp.Or(q.Get("namespace"), lockcluster.DefaultNamespace)
	if lockcluster.ValidateNamespace(namespace) != nil || lockcluster.IsAgentNamespace(namespace) {
		return agent.PullDetails{}, invalid("%.100q is no namespace of locks", namespace)
	}
	if q.Get("repo") == "" || q.Get("pull") == "" {
		return agent.PullDetails{}, invalid("name a pull request, as in ?repo=acme/infra&pull=14")
	}
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	select {
	case p.busy <- struct{}{}:
		defer func() { <-p.busy }()
	case <-ctx.Done():
		return agent.PullDetails{}, errBusy
	}
	c, err := p.connect()
	if err != nil {
		return agent.PullDetails{}, err
	}
	defer c.Close()
	return agent.NewAdmin(c, namespace).Show(ctx, q.Get("repo")+"#"+q.Get("pull"))
}
