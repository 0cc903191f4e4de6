package evidencecmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
)

func newEvidenceQuery(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "query",
		Short: "List events that were projected to a SQLite file",
		Long: `List events that were projected to a SQLite file, the last one first: to the file of
IBEX_RELAY_SQLITE_PATH, by a relay whose IBEX_RELAY_SINK is sqlite. Payloads are in the
JSON forms.`,
		Example: `  agentmbx evidence query --file evidence.db --session s-1
  agentmbx evidence query --type relay. --since 24h --json-lines`,
	}
	var f sink.Filter
	var file, org, since, until string
	cmd.Flags().StringVar(&file, "file", "", "SQLite `file` of the sink, instead of IBEX_RELAY_SQLITE_PATH")
	cmd.Flags().StringVar(&org, "org", "", "only those of this organization, by its `UUID`")
	cmd.Flags().StringVar(&f.Type, "type", "", "only those of this `type`; one that ends in a dot is a family, such as relay.")
	cmd.Flags().StringVar(&f.Aggregate, "aggregate", "", "only those about this aggregate, by its `id`")
	cmd.Flags().StringVar(&f.Session, "session", "", "only those that are fenced by this session, by its `id`")
	cmd.Flags().StringVar(&since, "since", "", "only those that happened since this `time`, or within an age such as 24h or 7d")
	cmd.Flags().StringVar(&until, "until", "", "only those that happened before this `time`, or an age ago")
	l := cmdutil.BindListing(cmd, "before")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := l.Check(); err != nil {
			return err
		}
		if org != "" {
			if f.Org, err = parseOrg(org); err != nil {
				return err
			}
		}
		if f.Since, err = timeOrAge(since, "--since"); err != nil {
			return err
		}
		if f.Until, err = timeOrAge(until, "--until"); err != nil {
			return err
		}
		s, err := (&outboxAt{file}).settings()
		if err != nil {
			return err
		}
		if s.SQLitePath == "" {
			return cmdutil.Usage(errors.New("no sink is named: set IBEX_RELAY_SQLITE_PATH, or --file"))
		}
		from, err := sink.ReadSQLite(cmd.Context(), s.SQLitePath)
		if errors.Is(err, sink.ErrNoSink) {
			return cmdutil.NotFound(err)
		}
		if err != nil {
			return err
		}
		err = cmdutil.PrintList(e, l, cmdutil.List[sink.Projected]{
			One: "event", Many: "events", Heading: "ID\tHAPPENED\tTYPE\tAGGREGATE\tSEQ\tSESSION\tEVENT",
			Cells: func(p sink.Projected) []string {
				return []string{fmt.Sprint(p.ID), cmdutil.TimeOr(p.At), p.Type, p.Aggregate, fmt.Sprint(p.AggregateSeq), p.Fence.ID, p.Event.ID.String()}
			},
			Page: func(p admin.Paging) (admin.Page[sink.Projected], error) {
				return cmdutil.Backwards(p, func(p sink.Projected) int64 { return p.ID }, func(before int64, limit int) ([]sink.Projected, bool, error) {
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

// timeOrAge reads a time, or an age as the time it was then.
func timeOrAge(text, flag string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, strings.ToUpper(text)); err == nil {
			return t, nil
		}
	}
	age, err := cmdutil.ParseAge(text)
	if err != nil {
		return time.Time{}, cmdutil.Usage(fmt.Errorf("%s is %s: want a time such as 2026-12-01 or 2026-12-01T09:30:00Z, or an age such as 24h or 7d", flag, cmdutil.QuoteValue(text)))
	}
	return time.Now().Add(-age), nil
}
