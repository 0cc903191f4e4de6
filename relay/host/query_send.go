package host

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// queryLANTimeout is short, because someone is waiting and the relay may work.
	queryLANTimeout = 5 * time.Second

	maxQueryBackoff = time.Minute
)

// longestQueryDelay returns the limit of any delay before a query's next attempt.
func longestQueryDelay(q hostdb.Query) time.Duration {
	if q.Unattended {
		return hostdb.MaxBackoff
	}
	return maxQueryBackoff
}

// startQueries starts the job that sends requests and responses, if any are due. It is a job of its
// own, so that a request to stop a task does not wait behind mail.
func (d *dispatcher) startQueries(ctx context.Context) error {
	if d.sendingQueries {
		return nil
	}
	var due []hostdb.Query
	anyExpired := false
	err := d.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		var queries []hostdb.Query
		queries, anyExpired, err = hostdb.Queries(t)
		for _, q := range queries {
			if q.Sent {
				continue
			}
			d.idleUntil = time.Time{}
			wait := time.Duration(q.NextAt-t.Now) * time.Millisecond
			if wait > longestQueryDelay(q) || !d.mustWait(wait) { // the clock may have been set back
				due = append(due, q)
			}
		}
		return err
	})
	hasWork := len(due) > 0 || anyExpired
	if err != nil || !hasWork || d.mustWait(d.relay.budget.UntilMail(time.Now())) {
		return err
	}
	d.sendingQueries = true
	d.startJob(ctx, batch{}, func() (Report, error) { return Report{}, d.sendQueries(ctx, due) }, func(Report) { d.sendingQueries = false })
	return nil
}

// outgoingQuery is one attempt to send a query.
type outgoingQuery struct {
	hostdb.Query
	peer    *hostdb.Peer // nil if the pairing has ended
	mail    *controlMail
	sent    bool
	reasons []string // why it was not
}

// sendQueries tries the LAN and then the relay for each query, and stores the results.
func (h *Host) sendQueries(ctx context.Context, due []hostdb.Query) error {
	s, relayProblem := h.relay.sessionForQueries()
	var attempts []*outgoingQuery
	err := h.db.Read(ctx, func(t *hostdb.Tx) error {
		for _, q := range due {
			p, err := q.Peer(t)
			if err != nil {
				return err
			}
			attempts = append(attempts, h.newOutgoingQuery(q, p))
		}
		return nil
	})
	if err != nil {
		return err
	}
	var overLAN sync.WaitGroup
	queued := map[string][]*outgoingQuery{}
	for _, q := range attempts {
		switch {
		case q.peer == nil, q.peer.Addr == "":
		case s != nil && !h.lan.canReach(q.peer):
		case q.Unattended:
			queued[q.HostID] = append(queued[q.HostID], q)
		default:
			overLAN.Go(func() { h.lan.sendQuery(ctx, q) })
		}
	}
	for _, queries := range queued {
		overLAN.Go(func() { h.lan.sendQueriesInTurn(ctx, queries) })
	}
	overLAN.Wait()
	if err := pushQueries(ctx, s, relayProblem, attempts); err != nil {
		return err
	}
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		for _, q := range attempts {
			if err := q.record(t); err != nil {
				return err
			}
		}
		return hostdb.DeleteExpiredQueries(t)
	})
}

func (h *Host) newOutgoingQuery(q hostdb.Query, p *hostdb.Peer) *outgoingQuery {
	if p == nil {
		return &outgoingQuery{Query: q, reasons: []string{"the host is no longer paired"}}
	}
	kind := controlRequest
	if q.IsResponse {
		kind = controlResponse
	}
	out := &outgoingQuery{Query: q, peer: p, mail: h.newControlMail(p.Name, kind, string(q.Body))}
	if p.Revoked {
		out.reasons = []string{"the relay has revoked the host"}
	}
	return out
}

// sessionForQueries returns a session that may be used beside a pass, or else the reason why there is none.
func (rt *relayTransport) sessionForQueries() (s *session, problem string) {
	current := rt.sessions.current()
	switch {
	case rt.relayURL() == "":
		return nil, "no relay is set"
	case current != nil && current.v1:
		return nil, "a v1 relay does not support requests"
	case !rt.isUsable(current), rt.backoff.push.Remaining() > 0:
		return nil, "the relay cannot be used now: see agentmbx doctor"
	}
	own := *current
	own.knownKeys = encKeyCache{}
	return &own, ""
}

func (lt *lanTransport) sendQuery(ctx context.Context, q *outgoingQuery) {
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(queryLANTimeout))
	defer cancel()
	err := lt.sendControl(ctx, q.peer, q.mail.envelope)
	q.sent = err == nil
	if err != nil {
		q.reasons = append(q.reasons, lanReason(err))
	}
}

// sendQueriesInTurn sends one peer's queries sequentially, and stops at the first failure. A large
// cancellation queues many, and concurrent requests would time out at the peer.
func (lt *lanTransport) sendQueriesInTurn(ctx context.Context, queries []*outgoingQuery) {
	for _, q := range queries {
		lt.sendQuery(ctx, q)
		if !q.sent {
			return
		}
	}
}

// sendControl gives a peer control mail over the LAN.
func (lt *lanTransport) sendControl(ctx context.Context, p *hostdb.Peer, e wire.Envelope) error {
	enc, err := lt.ensureEncKey(ctx, p)
	if err != nil {
		return err
	}
	sealed, err := wire.Seal(e, enc, lt.self.Keyring().Key, lt.self.Name())
	if err != nil {
		return sealError(err)
	}
	results, err := lt.client.Envelopes(ctx, lt.signingCaller(), p.Addr, [][]byte{sealed})
	if refusal, rejected := strings.CutPrefix(resultAt(results, 0).Result, "rejected:"); rejected {
		return errors.New("the host refused it: " + refusal)
	}
	return err
}

// pushQueries gives the relay the queries that are not sent yet. If s is nil, they fail with problem.
func pushQueries(ctx context.Context, s *session, problem string, attempts []*outgoingQuery) error {
	var rest []*outgoingQuery
	var mail []*controlMail
	for _, q := range attempts {
		if q.peer != nil && !q.sent {
			rest, mail = append(rest, q), append(mail, q.mail)
		}
	}
	if s != nil && len(mail) > 0 {
		if err := s.pushControl(ctx, mail); err != nil {
			return err
		}
	}
	for _, q := range rest {
		q.sent = s != nil && q.mail.relayError == ""
		q.reasons = append(q.reasons, cmp.Or(problem, q.mail.relayError))
	}
	return nil
}

// record stores the result of the attempt, unless the query has ended meanwhile.
func (q *outgoingQuery) record(t *hostdb.Tx) error {
	stored, err := q.Reload(t)
	if err != nil || stored == nil {
		return err
	}
	if q.sent {
		stored.SentAt = cmp.Or(stored.SentAt, t.Now)
	}
	isAwaited := !stored.IsResponse && !stored.Unattended
	switch {
	case stored.IsResponse && q.sent, q.peer == nil && !isAwaited:
		return stored.Delete(t)
	case q.sent && stored.Unattended:
		return stored.Keep(t, stored.Until)
	case q.sent:
		stored.Sent = true
	default:
		stored.Problem = display.Line(strings.Join(q.reasons, "; "))
		stored.NextAt = t.Now + backoff.Double(500*time.Millisecond, q.backoffLimit(), stored.Failures).Milliseconds()
		stored.Failures++
	}
	return stored.Save(t)
}

// backoffLimit lets the delay grow further if the only route refuses the peer, which may last as long as the query.
func (q *outgoingQuery) backoffLimit() time.Duration {
	if q.peer == nil || q.peer.Addr != "" {
		return maxQueryBackoff
	}
	if q.mail.fault == hostdb.FaultTarget || q.mail.fault == hostdb.FaultSender {
		return longestQueryDelay(q.Query)
	}
	return maxQueryBackoff
}
