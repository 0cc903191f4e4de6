package evidencecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/evidence/watch"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

func newEvidenceRelay(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "relay",
		Short: "Copy events from the outbox to the sink",
		Long: `Project (copy) events from the outbox to the sink until stopped. Several relays can
share one outbox.

All settings are environment variables; see docs/reference/settings.md. Unless IBEX_RELAY_ENABLED
is true, the command only checks them and exits with 0. It exits with 1 if IBEX_ENV is
missing, or if the outbox or sink is not configured or cannot be reached. After SIGTERM
or an interrupt, the current batch has IBEX_SHUTDOWN_TIMEOUT to finish.`,
		Example: `  IBEX_ENV=dev IBEX_RELAY_ENABLED=true IBEX_RELAY_SOURCE=sqlite IBEX_RELAY_SINK=sqlite \
    IBEX_RELAY_SQLITE_PATH=evidence.db agentmbx evidence relay`,
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s, err := config.ReadEvidence()
		if input.Trim(os.Getenv("IBEX_ENV")) == "" { // exit code 1, whatever else is wrong
			return errors.New("IBEX_ENV is missing: set it to the name of this environment, such as production")
		}
		if err != nil {
			return err
		}
		log := e.NewLog(s.LogFormat, e.Out, e.Err)
		if !s.Enabled {
			log.Info("the evidence relay is disabled: its settings are valid; set IBEX_RELAY_ENABLED=true to run it", "env", s.Env)
			return nil
		}
		if err := s.Missing(); err != nil {
			return err
		}
		defer cmdutil.WarnOnHangup(log, "SIGHUP ignored: restart the evidence relay to change its settings")()
		err = runEvidenceRelay(cmd.Context(), e, s, log)
		if errors.Is(err, context.Canceled) && cmd.Context().Err() != nil {
			log.Info("stopped during start-up")
			return nil
		}
		return err
	}
	return cmd
}

// runEvidenceRelay runs the evidence relay. It fails at once if the port, the outbox or the
// sink is unavailable at start-up.
func runEvidenceRelay(ctx context.Context, e cmdutil.Streams, s config.EvidenceSettings, log *slog.Logger) (err error) {
	var l net.Listener // nil if the health port is disabled
	if s.Listen != "" {
		if l, err = net.Listen("tcp", s.Listen); err != nil {
			return cmdutil.AddressError(err, "IBEX_RELAY_LISTEN")
		}
		defer l.Close() // a second Close after Serve is harmless
	}
	p, err := openProjection(ctx, s)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	if longest := s.Relay.OperationTimeout + evidence.AfterTimeout; s.Relay.RecoverAfter < longest {
		log.Warn("IBEX_RELAY_RECOVER_AFTER is shorter than the longest batch: another relay may deliver the same events again", "recover_after", display.Duration(s.Relay.RecoverAfter), "batch", display.Duration(longest))
	}
	monitor := watch.New(watch.Options{Ready: p.checkReady, Counts: p.source.Counts, RecoverAfter: s.Relay.RecoverAfter, Log: log})
	o := s.Relay
	o.Outbox, o.Sink, o.Watch, o.Log = p.source, p.sink, monitor, log
	o.ShutdownTimeout = max(o.ShutdownTimeout-closeReserve, o.ShutdownTimeout/2)
	if err := printStartup(e, s, l, log); err != nil {
		return err
	}
	// Keep serving the port until the last batch has finished.
	open, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer end()
		return evidence.New(o).Run(ctx)
	})
	g.Go(func() error { s.SecretFiles.Watch(open, log); return nil })
	if l != nil {
		g.Go(func() error { return monitor.Serve(open, l) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	log.Info("stopped")
	return nil
}

// projection is an outbox with the sink that its events go to.
type projection struct {
	source outbox
	sink   evidence.Sink
}

// openProjection opens the outbox and the sink and checks that both are ready.
func openProjection(ctx context.Context, s config.EvidenceSettings) (p *projection, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Relay.OperationTimeout)
	defer cancel()
	p = &projection{}
	if p.source, err = openOutbox(ctx, s); err != nil {
		return nil, fmt.Errorf("the outbox: %w", outboxError(err))
	}
	if p.sink, err = openSink(ctx, s); err != nil {
		return nil, errors.Join(fmt.Errorf("the sink: %w", err), p.source.Close())
	}
	if err := p.checkReady(ctx); err != nil {
		return nil, errors.Join(err, p.close())
	}
	return p, nil
}

func (p *projection) checkReady(ctx context.Context) error {
	if err := p.source.Ready(ctx); err != nil {
		return fmt.Errorf("the outbox: %w", err)
	}
	if err := p.sink.Ready(ctx); err != nil {
		return fmt.Errorf("the sink: %w", err)
	}
	return nil
}

func (p *projection) close() error { return errors.Join(p.sink.Close(), p.source.Close()) }

// printStartup reports the listening address, the outbox and the sink.
func printStartup(e cmdutil.Streams, s config.EvidenceSettings, l net.Listener, log *slog.Logger) error {
	at := "nowhere"
	if l != nil {
		at = "http://" + l.Addr().String()
	}
	if s.LogFormat == "json" {
		log.Info("serving", "address", at, "env", s.Env, "source", s.Source, "sink", s.Sink, "version", cmdutil.Version)
		return nil
	}
	_, err := fmt.Fprintf(e.Out, "agentmbx evidence relay %s\nlistening on %s\nenvironment  %s\noutbox       %s\nsink         %s\n", cmdutil.Version, at, s.Env, s.Source, s.Sink)
	return err
}

// closeReserve is the part of the shutdown timeout kept for closing the listener and connections.
const closeReserve = 2 * time.Second

// openSink opens the configured sink. A SQLite sink that shares the outbox's file checks
// tombstone fences itself.
func openSink(ctx context.Context, s config.EvidenceSettings) (evidence.Sink, error) {
	switch s.Sink {
	case config.ToClickHouse:
		return sink.NewRotatingClickHouse(func() string { return s.Current().ClickHouse })
	case config.ToJSONL:
		return sink.OpenJSONL(s.JSONLPath, int64(s.JSONLMiB)<<20)
	}
	to, err := sink.OpenSQLite(ctx, s.SQLitePath)
	if err != nil || s.Source != config.InSQLite {
		return to, err
	}
	return to.Fenced(file.FenceIn), nil
}
