package hostcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// eventList is what `log --json` prints.
type eventList struct {
	Events []host.Event `json:"events"`
	More   bool         `json:"more,omitempty"` // --limit left out older entries
}

// logEvents are the kinds of entry that a host logs.
var logEvents = []string{
	"account.login", "account.logout", "enc_ad.refused", "enc_key.pinned", "enc_key.rejected", "host.restored",
	"keys.rotated", "peer.paired", "peer.removed", "peer.rotated", "peer.unpaired", "quarantine.discarded",
	"quarantine.released", "receipt.expired", "receipt.rejected", "relay.bad_accept", "relay.changed",
	"relay.enc_ad_missing", "relay.enrolled", "relay.enrolment_lost", "relay.epoch_changed", "relay.key_changed",
	"relay.key_confirmed", "relay.pinned", "relay.push_rejected", "relay.rewind", "relay.rotated",
	"relay.rotation_refused", "rotation.refused",
}

func NewLog(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show this host's event log",
		Long: `Show this host's event log, newest first: pairings, key rotations, enrolments, changes
of the relay's epoch, rejections, and items released or discarded from quarantine.
The newest 10,000 entries are kept.`,
		Example: `  agentmbx log
  agentmbx log --event relay.push_rejected --json`,
	}
	at := bindHome(cmd)
	event := cmd.Flags().String("event", "", "show only entries of this `kind`")
	limit := cmd.Flags().Int("limit", 20, "maximum number of entries to show")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.LimitFlag(*limit); err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			kind, err := cmdutil.Filter("--event", *event, logEvents, func() (bool, error) {
				found, err := here.Audit(cmd.Context(), *event, 1)
				return len(found) > 0, err
			})
			if err != nil {
				return err
			}
			events, err := here.Audit(cmd.Context(), kind, *limit+1)
			if err != nil {
				return err
			}
			events, more := events[:min(len(events), *limit)], len(events) > *limit
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, eventList{events, more})
			}
			w := cmdutil.NewTable(e.Out)
			for _, ev := range events {
				fmt.Fprintf(w, "%s\t%s\t%s\n", wire.FormatTime(ev.At), ev.Event, cmdutil.Printable(ev.Detail))
			}
			if err := w.Flush(); err != nil || !more {
				return err
			}
			return cmdutil.NoteOlder(e, "entries")
		})
	}
	return cmd
}
