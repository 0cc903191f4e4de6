package evidencecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newEvidenceQuery(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "query",
		Short: "List the events in a SQLite sink",
		Long: `List the events in a SQLite sink, newest first. The sink is --file or
IBEX_RELAY_SQLITE_PATH. Only the JSON output includes payloads.`,
		Example: `  agentmbx evidence query --file evidence.db --session s-1
  agentmbx evidence query --type relay. --since 24h --json-lines`,
	}
	var f sink.Filter
	var file, org, until string
	cmdutil.File.FlagVar(cmd, &file, "file", "", "SQLite sink `file`; overrides IBEX_RELAY_SQLITE_PATH")
	cmdutil.Word.FlagVar(cmd, &org, "org", "", "only events of the organisation with this `UUID`")
	cmd.Flags().StringVar(&f.Type, "type", "", "only events of this `type`, or with a prefix that ends in a dot, such as relay.")
	cmd.Flags().StringVar(&f.Aggregate, "aggregate", "", "only events with this aggregate `id`")
	cmd.Flags().StringVar(&f.Session, "session", "", "only events of the session with this `id`")
	cmdutil.BindSince(cmd, "events", &f.Since)
	cmd.Flags().StringVar(&until, "until", "", "only events before this `time` or age")
	l := cmdutil.BindListing(cmd, "before")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if org != "" {
			if f.Org, err = parseOrg(org); err != nil {
				return err
			}
		}
		if f.Until, err = cmdutil.PastTime("--until", until, time.Now()); err != nil {
			return err
		}
		s, err := (&outboxFlags{file}).readSettings()
		if err != nil {
			return err
		}
		if s.SQLitePath == "" {
			return errkind.Usage(errors.New("no sink is configured: set IBEX_RELAY_SQLITE_PATH or pass --file"))
		}
		from, err := sink.ReadSQLite(cmd.Context(), s.SQLitePath)
		if errors.Is(err, sink.ErrNoSink) {
			return errkind.NotFound(err)
		}
		if err != nil {
			return err
		}
		if f.Type, err = resolveEventType(cmd.Context(), from, f.Type); err != nil {
			return errors.Join(err, from.Close())
		}
		err = cmdutil.PrintList(e, l, cmdutil.List[sink.Projected]{
			One: "event", Many: "events", Heading: "ID\tHAPPENED\tTYPE\tAGGREGATE\tSEQ\tSESSION\tEVENT",
			Cells: func(p sink.Projected) []string {
				return []string{fmt.Sprint(p.ID), wire.FormatTime(p.At), p.Type, p.Aggregate, fmt.Sprint(p.AggregateSeq), p.Fence.ID, p.Event.ID.String()}
			},
			Page: func(p admin.Paging) (admin.Page[sink.Projected], error) {
				return cmdutil.PageByID(p, func(p sink.Projected) int64 { return p.ID }, func(before int64, limit int) ([]sink.Projected, bool, error) {
					f.Before = before
					found, err := from.Query(cmd.Context(), f, limit)
					return found, len(found) == limit, err
				})
			},
		})
		return errors.Join(err, from.Close())
	}
	return cmd
}

// resolveEventType returns the type or family of types that the value of --type selects.
func resolveEventType(ctx context.Context, from *sink.SQLite, value string) (string, error) {
	known := slices.Clone(evidence.Types)
	for _, t := range evidence.Types {
		for i, c := range t {
			if c == '.' && !slices.Contains(known, t[:i+1]) {
				known = append(known, t[:i+1])
			}
		}
	}
	return cmdutil.Filter("--type", value, known, func() (bool, error) {
		found, err := from.Query(ctx, sink.Filter{Type: value}, 1)
		return len(found) > 0, err
	})
}
