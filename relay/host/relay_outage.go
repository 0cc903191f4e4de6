package host

import (
	"cmp"
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// A relay that goes back to a recent copy of its store keeps its epoch, and one that goes back to a snapshot
// of its running machine also keeps its start ID. The only signs are then an outage or a new start ID, so
// either makes a host resend its recent unconfirmed mail.

// mayHideRestore reports whether the relay may have lost data during this failure. It has not if it
// declined the request itself. A failure of pushes alone is no outage, because the queue can be read.
func (e *relayError) mayHideRestore() bool { return !e.retry.Declined && !e.pushOnly }

// recordOutage stores the start of an outage, unless an earlier one has not led to a resend yet.
func (rt *relayTransport) recordOutage(ctx context.Context, url string) error {
	defer rt.sessions.doubtInfo() // a session that has opened since the failure came too early for the resend
	return rt.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		since, err := hostdb.OutageSince(t)
		return since == 0, err
	}, func(t *hostdb.Tx) error {
		contact, err := rt.lastContact(t, url)
		if err != nil {
			return err
		}
		return hostdb.SetOutageSince(t, contact)
	})
}

// lastContact returns when the relay at url was last known to work, or the present time if it never was.
func (rt *relayTransport) lastContact(t *hostdb.Tx, url string) (int64, error) {
	r, err := hostdb.LoadRelay(t, url)
	if err != nil {
		return 0, err
	}
	return min(cmp.Or(max(r.OKAt, rt.drained.Load().UnixMilli()), t.Now), t.Now), nil
}

// resendAfterOutage schedules the resend that follows an outage or a new start ID. It must precede the
// session's pushes, which it would repeat.
func (s *session) resendAfterOutage(ctx context.Context, startID string) error {
	var since int64
	var restarted bool
	return s.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		known, err := hostdb.RelayStart(t)
		if err != nil {
			return false, err
		}
		if since, err = hostdb.OutageSince(t); err != nil {
			return false, err
		}
		if restarted = known != startID; restarted || since == 0 {
			return restarted, nil
		}
		// While only pulls fail, each attempt opens a session. One resend at the end is enough.
		l, err := hostdb.LoadLink(t, s.url)
		if l.OnlyPullsFail() {
			s.stamp = infoStamp{} // the next session then opens soon, even if this one works
		}
		return !l.OnlyPullsFail(), err
	}, func(t *hostdb.Tx) error {
		if since == 0 {
			contact, err := s.transport.lastContact(t, s.url)
			if err != nil {
				return err
			}
			since = contact - maxInfoAge.Milliseconds() // the polls of a relay before 0.12.0 do not show a restart
		}
		if restarted {
			if err := hostdb.SetRelayStart(t, startID); err != nil {
				return err
			}
		}
		previous := s.transport.resentAt.Swap(t.Now)
		return hostdb.ResendAfterOutage(t, hostdb.Outage{Since: since, Restarted: restarted, Previous: previous})
	})
}
