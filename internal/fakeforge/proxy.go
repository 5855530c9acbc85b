package fakeforge

import (
	"io"
	"net"
	"net/http"
	"slices"
	"time"
)

// fixedHosts are the names of the hosted forges, which only the proxy of [Forge.AtlantisEnv] maps to the fake.
var fixedHosts = map[Kind][]string{
	BitbucketCloud: {cloudHost, cloudAPIHost},
	Azure:          {azureHost},
	AzureMixed:     {azureHost, azureOldHost},
}

// startProxy starts an https proxy that connects hosts to the forge and refuses all others. It never forwards.
func (f *Forge) startProxy(hosts []string) error {
	if len(hosts) == 0 {
		return nil
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	f.proxy = &http.Server{Addr: listener.Addr().String(), ReadHeaderTimeout: time.Minute}
	f.proxy.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || !slices.Contains(hosts, r.URL.Hostname()) {
			refuse(w, http.StatusForbidden)
			return
		}
		f.tunnel(w)
	})
	f.running.Go(func() { _ = f.proxy.Serve(listener) })
	return nil
}

// tunnel connects a client to the forge until either closes the connection.
func (f *Forge) tunnel(w http.ResponseWriter) {
	server, err := net.DialTimeout("tcp", f.Host, time.Minute)
	if err != nil {
		refuse(w, http.StatusBadGateway)
		return
	}
	defer server.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		defer client.Close()
		_, _ = io.Copy(client, server)
	}()
	_, _ = io.Copy(server, buffered)
}
