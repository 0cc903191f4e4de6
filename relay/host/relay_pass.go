package host

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// RelayReport is what one pass over the relay did. State is one of the relay
// states, "" without a relay.
type RelayReport struct {
	State        string `json:"state"`
	Detail       string `json:"detail,omitempty"`
	Accepted     int    `json:"accepted"` // rows that the relay took
	Rejected     int    `json:"rejected"` // rows that it refused: they stay
	Failed       int    `json:"failed"`   // rows that could not be given to it: they stay
	ReceiptsSent int    `json:"receipts_sent"`
	Received     int    `json:"received"` // new mail
	Duplicates   int    `json:"duplicates"`
	Receipts     int    `json:"receipts"` // receipts applied
	Notices      int    `json:"notices"`  // expiry notices
	Quarantined  int    `json:"quarantined"`
}

func (r *RelayReport) add(d RelayReport) {
	r.Accepted += d.Accepted
	r.Rejected += d.Rejected
	r.Failed += d.Failed
	r.ReceiptsSent += d.ReceiptsSent
	r.Received += d.Received
	r.Duplicates += d.Duplicates
	r.Receipts += d.Receipts
	r.Notices += d.Notices
	r.Quarantined += d.Quarantined
}

// relayPass opens a session, gives the relay what is for it and, with pull,
// takes what it has. Trouble with the relay is part of the report; an error is
// this host's own.
func (rt *relayTransport) relayPass(ctx context.Context, rows []row, receipts []owed, pull bool) (report RelayReport, more bool, err error) {
	url := rt.relayURL()
	if url == "" {
		rt.setSession(nil)
		return report, false, nil
	}
	s, err := rt.openSession(ctx, url)
	kind := faultSession
	if err == nil {
		kind = faultPush
		rt.setSession(s)
		more, err = s.useSession(ctx, rows, receipts, pull, &report)
	}
	if err != nil {
		if err := rt.blame(ctx, rows, receipts, kind, err); err != nil {
			return report, false, err
		}
	}
	var tr *trouble
	switch {
	case err == nil && s.v1:
		report.State = relayV1
	case err == nil:
		report.State = relayOK
	case errors.As(err, &tr):
		rt.setSession(nil)
		report.State, report.Detail = tr.state, tr.detail
		if kind == faultSession || s.v1 {
			if err := rt.noteBehind(ctx, url, true, ""); err != nil {
				return report, false, err
			}
		}
		if tr.held {
			return report, false, nil
		}
	default:
		rt.setSession(nil)
		return report, false, err
	}
	return report, more, rt.noteState(ctx, url, report.State, tr)
}

// blame makes a failed pass the cause for everything that was meant for the relay
// and has no cause of its own.
func (rt *relayTransport) blame(ctx context.Context, rows []row, receipts []owed, kind fault, cause error) error {
	reason := "relay " + cause.Error()
	if tr, ok := errors.AsType[*trouble](cause); ok && tr.state == relayDown {
		reason = tr.detail // it names the state already
	}
	parcels, err := rt.pickParcels(ctx, rows, receipts)
	for _, p := range parcels {
		if p.relayError == "" && !p.untried {
			p.fail(kind, reason)
		}
	}
	return err
}

func (s *session) useSession(ctx context.Context, rows []row, receipts []owed, pull bool, report *RelayReport) (more bool, err error) {
	if s.v1 {
		for i := range receipts {
			receipts[i].fail(noFault, "a v1 relay does not support receipts")
		}
		if err := s.useV1(ctx, rows, report); err != nil {
			return false, err
		}
		return false, s.transport.noteDrained(ctx, s.url, s.opened)
	}
	pushErr := s.push(ctx, rows, receipts, report)
	var tr *trouble
	if pushErr != nil && (!errors.As(pushErr, &tr) || tr.state != relayUnavailable && !tr.pushOnly) || !pull {
		return false, pushErr
	}
	// A relay that takes nothing now (its disk is full) may still give: what is
	// fetched makes room there.
	more, err = s.receive(ctx, 0, report)
	return more, cmp.Or(err, pushErr)
}

// setSession keeps a session for the long poll.
func (rt *relayTransport) setSession(s *session) {
	rt.mu.Lock()
	rt.session = s
	rt.mu.Unlock()
}

// sessionNow is the session that was opened last, nil for none.
func (rt *relayTransport) sessionNow() *session {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return rt.session
}

// fresh reports whether a session needs no new look at the relay yet.
func (rt *relayTransport) fresh(s *session) bool {
	return s != nil && !s.v1 && s.url == rt.relayURL() && s.own == rt.self.publicKey() && rt.now().Sub(s.opened) < sessionLife && !rt.now().Before(s.opened) &&
		(s.renewAt.IsZero() || rt.now().Before(s.renewAt))
}

const sessionLife = 10 * time.Second
