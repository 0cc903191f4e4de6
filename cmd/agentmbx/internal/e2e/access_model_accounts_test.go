package e2e

import (
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// accountQuota is the number of items that an account may have queued.
const accountQuota = 400

// bystanders are the hosts of an account that is paired with no other. None has a sender list.
type bystanders struct {
	sender, receiver *hostKey
	offline          *hostKey
	deliveredIn      map[string]string // the epoch in which the receiver last got each message
}

func newBystander(name string) *hostKey { return newModelHost(name, "bystanders").current() }

// pushUntilRefused pushes up to n new messages, and returns how many were accepted and the last refusal.
func (s *scenario) pushUntilRefused(from, to *hostKey, n int) (accepted int, refusal string) {
	for accepted < n && refusal == "" {
		items := make([]client.Item, min(n-accepted, 100))
		for i := range items {
			id, sealed := from.Envelope(to.Host, "subject", "body")
			items[i] = client.Item{Kind: "envelope", ID: id, Target: to.Pub(), Wire: sealed}
		}
		results, err := s.relay.client.Push(s.t.Context(), from.caller(), items)
		testkit.Succeeds(s.t, "push as "+from.label, err)
		for _, result := range results {
			if strings.HasPrefix(result.Status, "rejected") {
				refusal = result.Status
			} else {
				accepted++
			}
		}
	}
	return accepted, refusal
}

func (s *scenario) wantAccepted(from, to *hostKey, n int) {
	if accepted, refusal := s.pushUntilRefused(from, to, n); accepted != n {
		s.t.Fatalf("the relay accepts %d of %d messages from %s to %s of the same account: %s", accepted, n, from, to, refusal)
	}
}

// floodBystanders has a host of another account push all that it can. Later steps may rotate,
// revoke or remove that host. The first time, the bystanders may also lose a host whose queue is full.
func (s *scenario) floodBystanders() bool {
	if s.model.authority() != accountAuthority {
		return false
	}
	k := s.pick(s.hosts[1:]).current()
	if !s.isServed(k) {
		return false
	}
	first := s.bystanders == nil
	if first {
		s.bystanders = &bystanders{newBystander("desktop"), newBystander("laptop"), newBystander("spare"), map[string]string{}}
		s.checkBystanders(1)
	}
	b := s.bystanders
	if first && s.chance(30) {
		lost := newBystander("lost")
		testkit.Succeeds(s.t, "enrol", s.enrolKey(lost, ""))
		s.wantAccepted(b.sender, lost, accountQuota)
		s.denyAtIssuer(lost)
	}
	target := s.pick([]*hostKey{b.offline, b.sender})
	accepted, refusal := s.pushUntilRefused(k, target, accountQuota+1)
	s.logf("%s floods %s with %d messages: %s", k, target, accepted, refusal)
	if refusal == "" {
		s.t.Fatalf("no limit stops the mail from %s to another account", k)
	}
	if first {
		s.checkBystanders(accountQuota * 9 / 10) // unpaired senders may use a tenth
		s.reach(accountFlooded)
	}
	return true
}

// checkBystanders requires that n messages between the bystanders are accepted and delivered.
func (s *scenario) checkBystanders(n int) {
	b := s.bystanders
	if b == nil || s.model.authority() != accountAuthority {
		return
	}
	for _, k := range slices.DeleteFunc([]*hostKey{b.sender, b.receiver, b.offline}, s.isServed) {
		testkit.Succeeds(s.t, "enrol "+k.label, s.enrolKey(k, ""))
	}
	info, err := s.relay.client.Info(s.t.Context(), nil)
	testkit.Succeeds(s.t, "info", err)
	// Mail that waited for a second may be in the bucket. A recovery queues it again, in a new epoch.
	for _, it := range s.collect(b.receiver) {
		if s.relay.bucket == nil {
			s.t.Fatalf("%s gets the message %s, although it had collected all its mail and the relay has no bucket", b.receiver, it.ID)
		}
		if epoch, delivered := b.deliveredIn[it.ID]; !delivered || epoch == info.Epoch {
			s.t.Fatalf("%s gets the message %s, which is no copy of one from an earlier epoch", b.receiver, it.ID)
		}
		b.deliveredIn[it.ID] = info.Epoch
	}
	s.wantAccepted(b.sender, b.receiver, n)
	items := s.collect(b.receiver)
	if len(items) != n {
		s.t.Fatalf("%s gets %d of %d accepted messages", b.receiver, len(items), n)
	}
	for _, it := range items {
		if _, delivered := b.deliveredIn[it.ID]; delivered {
			s.t.Fatalf("%s gets the message %s again instead of a new one", b.receiver, it.ID)
		}
		b.deliveredIn[it.ID] = info.Epoch
	}
}
