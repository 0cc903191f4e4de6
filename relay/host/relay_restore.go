package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// handleRelayChange detects that the relay was changed or unset, and requeues the mail that
// the previous one accepted.
func (rt *relayTransport) handleRelayChange(ctx context.Context) error {
	url := rt.relayURL()
	return rt.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		same, err := hostdb.IsRelayInUse(t, url)
		return !same, err
	}, func(t *hostdb.Tx) error {
		changed, err := hostdb.HasRun(t)
		if err == nil && changed {
			err = errors.Join(hostdb.StartOver(t, url), hostdb.RetryOfflinePeers(t), hostdb.ResendQueries(t))
		}
		if err != nil {
			return err
		}
		if err := hostdb.SetFact(t, hostdb.RelayFact, url); err != nil {
			return err
		}
		n, err := hostdb.RequeueOtherRelays(t, url)
		if err != nil || n == 0 {
			return err
		}
		return hostdb.Audit(t, "relay.changed", fmt.Sprintf("%s: %s queued for resending", cmp.Or(url, "no relay"), display.Plural(n, "message")))
	})
}

// detectRestore compares a relay's info with this host's stored state, to find out whether
// either side was restored. before is the stored state from before the info request, which
// is needed because a long poll may advance the position meanwhile.
func (s *session) detectRestore(ctx context.Context, before *hostdb.Relay, info client.Info) error {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	you := info.You
	switch {
	case r.Epoch != info.Epoch:
		return s.recoverFromRestore(ctx, info.Epoch, "")
	case you == nil || you.Key != s.self.PublicKey():
		return nil
	case you.HeadSeq < min(before.Position, r.Position):
		return s.recoverFromRestore(ctx, info.Epoch, fmt.Sprintf("the relay's last sequence number is %d, but this host already received %d", you.HeadSeq, r.Position))
	case r.Enrolled != s.enrolmentID():
		return nil // the position may belong to an earlier key
	case you.AckedThrough < min(before.Acked, r.Acked):
		return s.recoverFromRestore(ctx, info.Epoch, fmt.Sprintf("the relay lost this host's ack of item %d", r.Acked))
	case 0 < r.Position && r.Position < you.AckedThrough && you.AckedThrough <= you.HeadSeq:
		// This host acked items that it no longer has, and receipts may be among them.
		return s.db.Write(ctx, func(t *hostdb.Tx) error {
			if err := hostdb.ResetCursor(t, s.url); err != nil {
				return err
			}
			n, err := hostdb.RequeueRelay(t, s.url)
			if err != nil {
				return err
			}
			return hostdb.Audit(t, "host.restored", "host.db is older than this host's last ack at the relay; "+display.Plural(n, "message")+" queued for resending")
		})
	}
	return nil
}

// recoverFromRestore resets the cursor and requeues unconfirmed mail after the relay's
// store was replaced. rewind is empty if the epoch changed, and otherwise describes the
// evidence that the relay lost data.
func (s *session) recoverFromRestore(ctx context.Context, epoch, rewind string) error {
	s.transport.peers.requestLookup()
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		r, err := hostdb.LoadRelay(t, s.url)
		if err != nil {
			return err
		}
		if err := hostdb.SetEpoch(t, s.url, epoch); err != nil || r.Epoch == "" {
			return err
		}
		if err := errors.Join(hostdb.StartOver(t, s.url), hostdb.ResendQueries(t)); err != nil {
			return err
		}
		n, err := hostdb.RequeueOtherEpochs(t, epoch, rewind != "")
		if err != nil {
			return err
		}
		if rewind != "" {
			return hostdb.Audit(t, "relay.rewind", fmt.Sprintf("%s: %s; %s queued for resending", s.url, rewind, display.Plural(n, "message")))
		}
		return hostdb.Audit(t, "relay.epoch_changed", fmt.Sprintf("%s: epoch changed from %s to %s; %s queued for resending", s.url, r.Epoch, epoch, display.Plural(n, "message")))
	})
}
