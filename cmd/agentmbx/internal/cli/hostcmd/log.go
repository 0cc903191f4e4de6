package hostcmd

import (
	"context"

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
	"account.login", "account.logout", "enc_ad.refused", "enc_key.pinned", "enc_key.rejected", "host.clone_cleared",
	"host.identity_lost", "host.missed_mail", "host.restored",
	"keys.rotated", "peer.paired", "peer.paused", "peer.removed", "peer.resumed", "peer.revoked", "peer.rotated", "peer.unpaired", "quarantine.discarded",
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
	event := cmd.Flags().String("event", "", "show only entries of this `kind`")
	limit := cmdutil.LimitFlag(cmd, 20, "maximum number of entries to show")
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		kind, err := cmdutil.Filter("--event", *event, logEvents, func() (bool, error) {
			found, err := h.Audit(ctx, *event, 1)
			return len(found) > 0, err
		})
		if err != nil {
			return nil, err
		}
		events, err := h.Audit(ctx, kind, *limit+1)
		return cmdutil.Render(eventList{events[:min(len(events), *limit)], len(events) > *limit}, printEvents), err
	})
}

func printEvents(e cmdutil.Streams, l eventList) error {
	err := cmdutil.PrintTable(e.Out, "", l.Events, func(ev host.Event) []string {
		return []string{wire.FormatTime(ev.At), ev.Event, ev.Detail}
	})
	if err != nil || !l.More {
		return err
	}
	return cmdutil.NoteOlder(e, "entries")
}
