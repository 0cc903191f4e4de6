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

	"github.com/agentmbx/agentmbx/relay/httpserve"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// How long a client may take.
const (
	readHeaderTimeout = 10 * time.Second
	readTimeout       = 30 * time.Second
	writeTimeout      = 60 * time.Second // a revocation waits for the relay
	idleTimeout       = 60 * time.Second
	shutdownTimeout   = 5 * time.Second
)

// Serve answers what comes in on l until ctx ends, and the issuer's own commands
// at a port of loopback that only the folder tells. Once both can be reached it
// calls ready, which may be nil. It closes l.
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
	defer os.Remove(path) // a command says the same of one that leads nowhere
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
	return httpserve.Run(ctx, srv, l, shutdownTimeout, i.options.Log)
}
