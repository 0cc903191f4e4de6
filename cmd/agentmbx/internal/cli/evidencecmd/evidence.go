// Package evidencecmd implements "agentmbx evidence".
package evidencecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func New(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "evidence",
		Short: "Deliver events from an outbox to ClickHouse, JSON lines or SQLite",
		Long: `Producers write events to an outbox in PostgreSQL or a SQLite file. The evidence relay
projects (copies) them to a sink: ClickHouse, JSON lines or a SQLite file. Choose them
with IBEX_RELAY_SOURCE and IBEX_RELAY_SINK; see docs/integrations/evidence.md.`,
		Example: `  agentmbx evidence put --file evidence.db < events.jsonl
  IBEX_ENV=dev IBEX_RELAY_ENABLED=true agentmbx evidence relay
  agentmbx evidence status --file evidence.db`,
	}, newEvidenceRelay(e), newEvidencePut(e), newEvidenceSession(e), newEvidenceStatus(e), newEvidenceQuery(e), newEvidencePoison(e), newEvidenceReplay(e), newEvidencePrune(e), newEvidenceMigrate(e))
}

// outboxFlags selects an outbox from --file or the environment.
type outboxFlags struct{ file string }

func bindOutbox(cmd *cobra.Command) *outboxFlags {
	f := &outboxFlags{}
	cmdutil.File.FlagVar(cmd, &f.file, "file", "", "SQLite outbox `file`; overrides IBEX_RELAY_SOURCE")
	return f
}

// readSettings reads the settings from the environment and applies --file.
func (f *outboxFlags) readSettings() (config.EvidenceSettings, error) {
	s, err := config.ReadEvidence()
	if err == nil && f.file != "" {
		s.Source = config.InSQLite
		s.SQLitePath, err = config.ParsePath(f.file)
	}
	return s, err
}

// outbox combines the methods that the evidence relay and the operator's commands use.
type outbox interface {
	evidence.Outbox
	evidence.Maintainer
	evidence.Replayer
}

// openOutbox opens the configured outbox.
func openOutbox(ctx context.Context, s config.EvidenceSettings) (outbox, error) {
	switch {
	case s.Source == config.InSQLite && s.SQLitePath == "":
		return nil, errkind.Usage(errors.New("no outbox is configured: set IBEX_RELAY_SQLITE_PATH or pass --file"))
	case s.Source == config.InSQLite:
		return file.Open(ctx, s.SQLitePath)
	case s.PostgresDSN == "":
		return nil, errkind.Usage(errors.New("no outbox is configured: set IBEX_RELAY_POSTGRES_DSN, or pass --file for SQLite"))
	}
	return postgres.OpenRotating(ctx, func() string { return s.Current().PostgresDSN })
}

// withOutbox calls fn with an existing outbox. It never creates one.
func (f *outboxFlags) withOutbox(ctx context.Context, fn func(config.EvidenceSettings, outbox) error) error {
	s, err := f.readSettings()
	if err != nil {
		return err
	}
	if s.Source == config.InSQLite && s.SQLitePath != "" {
		if _, err := os.Stat(s.SQLitePath); errors.Is(err, fs.ErrNotExist) {
			return errkind.NotFound(fmt.Errorf("%s: there is no outbox yet: create it with agentmbx evidence put", s.SQLitePath))
		}
	}
	o, err := openOutbox(ctx, s)
	if err != nil {
		return outboxError(err)
	}
	return outboxError(errors.Join(fn(s, o), o.Close()))
}

// onOutbox returns the builder of a command that works on an existing outbox.
func onOutbox(e cmdutil.Streams, cmd *cobra.Command) cmdutil.Builder[outbox] {
	flags := bindOutbox(cmd)
	return cmdutil.Builder[outbox]{Streams: e, Cmd: cmd, Open: func(ctx context.Context, fn func(outbox) error) error {
		return flags.withOutbox(ctx, func(_ config.EvidenceSettings, o outbox) error { return fn(o) })
	}}
}

// withProducer calls fn with the outbox opened for adding events.
func (f *outboxFlags) withProducer(ctx context.Context, fn func(evidence.Producer) error) error {
	s, err := f.readSettings()
	if err != nil {
		return err
	}
	var p interface {
		evidence.Producer
		io.Closer
	}
	switch {
	case s.Source == config.InSQLite && s.SQLitePath == "":
		return errkind.Usage(errors.New("no outbox is configured: set IBEX_RELAY_SQLITE_PATH or pass --file"))
	case s.Source == config.InSQLite:
		p, err = file.Open(ctx, s.SQLitePath)
	case s.AppDSN == "":
		return errkind.Usage(errors.New("no outbox is configured: set IBEX_APP_POSTGRES_DSN, or pass --file for SQLite"))
	default:
		p, err = postgres.OpenProducer(ctx, s.AppDSN)
	}
	if err != nil {
		return outboxError(err)
	}
	return outboxError(errors.Join(fn(p), p.Close()))
}

// outboxError classifies an outbox's error, and adds the code of a refused event.
func outboxError(err error) error {
	if !errkind.IsSet(err) {
		err = classify.Outbox(err)
	}
	if refusal, ok := errors.AsType[*evidence.RefusedError](err); ok && !errkind.IsSet(err) {
		return errkind.Usage(fmt.Errorf("%s: %w", refusal.Code, err))
	}
	return err
}
