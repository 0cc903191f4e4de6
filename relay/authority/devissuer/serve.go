package devissuer

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Timeouts of the HTTP servers.
const (
	readHeaderTimeout = 10 * time.Second
	readTimeout       = 30 * time.Second
	writeTimeout      = 60 * time.Second // a revocation waits for the relay
	idleTimeout       = 60 * time.Second
	shutdownTimeout   = 5 * time.Second
)

// Serve serves the public endpoints on l until ctx ends, and then closes l. It serves the
// admin commands on a loopback port, which it records in the issuer's folder. It calls
// ready, if not nil, once both are listening.
func (i *Issuer) Serve(ctx context.Context, l net.Listener, ready func() error) error {
	adminListener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return errors.Join(err, l.Close())
	}
	d := adminEndpoint{URL: "http://" + adminListener.Addr().String(), Token: newSecret()}
	path := filepath.Join(i.options.Dir, endpointFile)
	doc, err := json.Marshal(d)
	if err == nil {
		err = safefile.Write(path, doc, true)
	}
	defer os.Remove(path) // if this fails, clients still report errNotRunning
	if err == nil && ready != nil {
		err = ready()
	}
	if err != nil {
		return errors.Join(err, adminListener.Close(), l.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return i.runServer(ctx, l, i) })
	g.Go(func() error { return i.runServer(ctx, adminListener, i.adminHandler(d.Token)) })
	return g.Wait()
}

func (i *Issuer) runServer(ctx context.Context, l net.Listener, h http.Handler) error {
	srv := &http.Server{
		Handler: h, ReadHeaderTimeout: readHeaderTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes:               16 << 10,
		DisableGeneralOptionsHandler: true,
		ErrorLog:                     slog.NewLogLogger(i.options.Log.Handler(), slog.LevelDebug),
	}
	return netutil.Serve(ctx, srv, l, shutdownTimeout, i.options.Log)
}
