package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/internal/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// leaveRequest returns a function that sends the same request to any relay.
func (r *rig) leaveRequest(h *wiretest.Host) func(to *rig) error {
	challenge := testkit.Must(r.Relay.Challenge(h.Name, h.Pub().String()))
	return func(to *rig) error {
		return to.Relay.Leave(r.t.Context(), relay.Caller{Enrolment: store.Enrolment{Key: h.Pub()}}, challenge)
	}
}

func (r *rig) tryLeave(h *wiretest.Host) error { return r.leaveRequest(h)(r) }

func (r *rig) leave(hosts ...*wiretest.Host) {
	r.t.Helper()
	for _, h := range hosts {
		testkit.Succeeds(r.t, "leave", r.tryLeave(h))
	}
}

func TestLeaveFreesTheNameAndKeepsMail(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, limits(func(l *relay.Limits) { l.Enrolments = 2 }))
	ann, bob := r.Enrol("ann", "acme"), r.Enrol("bob", "acme")
	r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
	r.pushed(bob, relaytest.Mail(bob, ann), "accepted")
	refused(t, "with mail", r.tryLeave(ann), relay.Conflict, wire.CodeHasMail)
	r.ack(ann, 1)
	r.leave(ann)
	refused(t, "again", r.tryLeave(ann), relay.Unauthorized, "")
	testkit.Equal(t, "log entries", len(r.log("leave")), 1)
	r.Enrol("ann", "acme")
	testkit.Equal(t, "mail that it sent", len(r.queue(bob)), 1)

	_, held, err := r.Relay.RevokeStolen(t.Context(), ann.Pub(), operator)
	testkit.Succeeds(t, "revoke", err)
	testkit.Equal(t, "held", held, 1)
	e, _ := r.enrolment(ann)
	testkit.Equal(t, "revoked host", e.Name+" "+e.Account, "ann acme")
	refused(t, "return", r.TryEnrol(ann, "", "other"), relay.Forbidden, "REVOKED")
	refused(t, "with held mail", r.tryLeave(bob), relay.Conflict, wire.CodeHasHeldMail)
	r.block(bob.Pub(), time.Time{}, operator)
	refused(t, "blocked", r.tryLeave(bob), relay.Unauthorized, "DENIED")
}
