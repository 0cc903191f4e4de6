package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// modelHost is a machine that keeps every key it has had, as a thief would.
type modelHost struct {
	id      string     // its client ID, and the start of its keys' labels
	names   []string   // oldest first
	keys    []*hostKey // oldest first
	account string     // "" if it has no token

	away        bool // makes no requests, apart from those that must be refused
	forked      bool // has rotated one key twice, which is possible after a rollback
	mayBePurged bool // its account was purged
	nameShared  bool // another host has used its name
	gone        bool // another host of its account has taken its name, and it stays away

	nameFreedBy *fact // the end of the host whose name it took, or nil
}

// hostKey is one key of a host.
type hostKey struct {
	*wiretest.Host
	host   *modelHost
	parent *hostKey // the key that was rotated to this one, or nil
	label  string

	// Set by checkRefused.
	refusedBy  *process
	refusedFor string
	checks     int
}

// modelMail is a message to the recipient.
type modelMail struct {
	id     string
	wire   []byte
	sender *hostKey
}

func newModelHost(name, account string) *modelHost {
	h := &modelHost{id: name, names: []string{name}, account: account}
	h.keys = []*hostKey{h.newKey(nil)}
	return h
}

// newKey returns a key that the host does not have yet.
func (h *modelHost) newKey(parent *hostKey) *hostKey {
	return &hostKey{Host: wiretest.NewHost(h.names[0]), host: h, parent: parent, label: fmt.Sprintf("%s/key%d", h.id, len(h.keys))}
}

func (h *modelHost) current() *hostKey { return h.keys[len(h.keys)-1] }

// underAnyName makes a request under each of the host's names, newest first, until one succeeds.
// A rollback may have taken the relay back to any of them.
func (h *modelHost) underAnyName(request func(name string) error) (err error) {
	for _, name := range slices.Backward(h.names) {
		if err = request(name); err == nil {
			break
		}
	}
	return err
}

func (k *hostKey) String() string { return k.label }

func (k *hostKey) caller() client.Caller { return client.Caller{Host: k.Name, Key: k.Key} }

// chain returns the keys that lead to k by rotations, oldest first, without the host's first key.
func (k *hostKey) chain() []*hostKey {
	if k.parent == nil {
		return nil
	}
	return append(k.parent.chain(), k)
}

func (k *hostKey) rotation(name string) []byte {
	return wire.MakeRotation(k.parent.Key, k.Key, name, k.Enc.Public(), time.Now())
}

// refusalOnly returns err if it is nil or a refusal, and fails the test for any other error.
func (s *scenario) refusalOnly(err error) error {
	s.t.Helper()
	status, ok := errors.AsType[*client.StatusError](err)
	refused := ok && status.Status < http.StatusTooManyRequests
	if err != nil && !refused {
		s.t.Fatalf("a request failed without being refused: %v", err)
	}
	return err
}

// enrolAs enrols a key with its account's token, if it has one, or with an invite.
func (s *scenario) enrolAs(k *hostKey, name, invite string) error {
	caller := client.Caller{Host: name, Key: k.Key}
	challenge, err := s.relay.client.Challenge(s.t.Context(), caller)
	if err != nil {
		s.t.Fatalf("challenge for %s: %v", k, err)
	}
	var proof []byte
	if k.host.account != "" {
		signedIn := jwkstest.Host{Key: k.Key, Cloud: k.host.keys[0].Key}
		claims := signedIn.Claims(s.relay.issuer, tokenAudience, time.Now())
		claims["account"], claims["client_id"] = k.host.account, k.host.id
		proof = signedIn.Proof(s.issuerKey.Sign(nil, claims), tokenAudience, challenge, time.Now())
	} else if invite != "" {
		proof = jwkstest.Marshal(wire.InviteProof{Token: invite})
	}
	if err := s.refusalOnly(s.relay.client.Enrol(s.t.Context(), caller, "", challenge, proof)); err != nil {
		return err
	}
	if s.model.authority() == openAuthority {
		s.model.add(fact{kind: factJoined, key: k})
	}
	return nil
}

func (s *scenario) enrolKey(k *hostKey, invite string) error {
	return k.host.underAnyName(func(name string) error { return s.enrolAs(k, name, invite) })
}

// rotateTo sends the rotation from k's parent to k.
func (s *scenario) rotateTo(k *hostKey) error {
	err := k.host.underAnyName(func(name string) error {
		_, err := s.relay.client.Rotate(s.t.Context(), k.rotation(name))
		return s.refusalOnly(err)
	})
	if err == nil {
		s.model.add(fact{kind: factRotated, key: k})
	}
	return err
}

func (s *scenario) pull(k *hostKey) (items []client.PulledItem, err error) {
	for page := (client.Page{More: true}); page.More && err == nil; {
		page, err = s.relay.client.Pull(s.t.Context(), k.caller(), client.PageQuery{After: page.LastSeq, Limit: 100})
		items = append(items, page.Items...)
	}
	return items, s.refusalOnly(err)
}

// servedName returns the name under which the relay serves k, or "" if it does not.
func (s *scenario) servedName(k *hostKey) string {
	info, err := s.relay.client.Info(s.t.Context(), new(k.caller()))
	if s.refusalOnly(err) != nil || info.You == nil {
		return ""
	}
	return info.You.Host
}

// isServed reports whether k can pull.
func (s *scenario) isServed(k *hostKey) bool {
	_, err := s.relay.client.Pull(s.t.Context(), k.caller(), client.PageQuery{Limit: 1})
	return s.refusalOnly(err) == nil
}

func (s *scenario) newMail(from *hostKey) *modelMail {
	id, sealed := from.Envelope(s.recipient.current().Host, "subject", "body")
	return &modelMail{id, sealed, from}
}

func (s *scenario) push(k *hostKey, mail ...*modelMail) ([]client.PushResult, error) {
	var items []client.Item
	for _, m := range mail {
		items = append(items, client.Item{Kind: "envelope", ID: m.id, Target: s.recipient.current().Pub(), Wire: m.wire})
	}
	results, err := s.relay.client.Push(s.t.Context(), k.caller(), items)
	return results, s.refusalOnly(err)
}

// check compares the relay with the model. Refusals come first, before the hosts that
// reconnect can remind the relay of a rotation.
func (s *scenario) check() {
	for _, h := range append([]*modelHost{s.stranger}, s.hosts...) {
		for _, k := range h.keys {
			if reason := s.model.refusal(k); reason != "" {
				s.checkRefused(k, reason)
			}
		}
	}
	s.checkEndedInvites()
	s.checkTokens()
	s.checkJobs()
	if !s.connect(s.recipient) {
		s.approve(s.recipient.current(), s.recipient.current().Pub().String())
		if !s.connect(s.recipient) {
			s.t.Fatal("the recipient is refused after its approval")
		}
	}
	var sent []*modelMail
	for _, h := range s.hosts[1:] {
		if !h.away && !h.gone && s.connect(h) {
			sent = append(sent, s.sendUnconfirmed(h.current())...)
		}
	}
	s.checkDelivery(append(sent, s.preserved...))
	s.preserved = nil
	s.replayLeaves()
	s.checkBystanders(1)
}

// checkRefused tries every action with a key. If this process has refused all of them for the same
// reason before, it saves time by trying only the next in turn.
func (s *scenario) checkRefused(k *hostKey, reason string) {
	actions := []string{"pull", "push", "enrol", "rotate"}
	joinedWhileOpen := slices.ContainsFunc(s.model.all(factJoined), func(f *fact) bool { return f.key.host == k.host })
	lacksAccount := reason == isNotLetIn || reason == isInBlockedAccount
	if joinedWhileOpen && s.private == accountAuthority && lacksAccount {
		actions = actions[:3] // a host that enrolled without an account may rotate, but gains no session
	}
	if k.refusedBy == s.relay.process && k.refusedFor == reason {
		actions = []string{actions[k.checks%len(actions)]}
	} else {
		_ = s.refusalOnly(s.relay.client.Leave(s.t.Context(), k.caller())) // whatever the response, it must lift nothing
	}
	k.refusedBy, k.refusedFor, k.checks = s.relay.process, reason, k.checks+1
	for _, action := range actions {
		var err error
		switch action {
		case "pull":
			_, err = s.pull(k)
		case "push":
			_, err = s.push(k, s.newMail(k))
		case "enrol":
			invite := ""
			if reason != isNotLetIn && len(s.invites) > 0 {
				invite = s.invites[len(s.invites)-1].token
			}
			err = s.enrolKey(k, invite)
		case "rotate":
			err = s.rotateTo(k.host.newKey(k))
		}
		if err == nil {
			s.t.Fatalf("%s can %s, although %s", k, action, reason)
		}
	}
}

// checkRevoked checks only the revoked hosts, for a store that may know more than the model.
func (s *scenario) checkRevoked() {
	for _, k := range s.senderKeys() {
		if s.model.refusal(k) == isRevoked {
			s.checkRefused(k, isRevoked)
		}
	}
}

// connect does what a host's daemon does if the relay does not know it: it repeats its
// rotations, enrols and publishes them. It reports whether the host is then served.
func (s *scenario) connect(h *modelHost) bool {
	k := h.current()
	if s.isServed(k) {
		return true
	}
	for _, next := range k.chain() {
		if s.model.knowsRotationTo(next) {
			continue
		}
		required := s.model.mustAdmit(next.parent) && s.isServed(next.parent) && s.model.newest(next) == next
		if err := s.rotateTo(next); err == nil {
			s.logf("%s repeats its rotation to %s", next.parent, next)
		} else if required {
			s.t.Fatalf("%s cannot repeat its rotation to %s: %v", next.parent, next, err)
		}
	}
	if s.model.refusal(k) != "" {
		return false
	}
	if s.isServed(k) {
		return true
	}
	err := s.enrolKey(k, "")
	if err == nil {
		s.logf("%s enrols", k)
		s.publishRotations(k)
		_, err = s.pull(k)
	}
	if err != nil && s.model.mustAdmit(k) {
		s.t.Fatalf("%s is refused, although it was let in: %v", k, err)
	}
	return err == nil
}

func (s *scenario) publishRotations(k *hostKey) {
	var records [][]byte
	for _, next := range k.chain() {
		records = append(records, next.rotation(k.Name))
	}
	if len(records) == 0 {
		return
	}
	if err := s.relay.client.PublishRotations(s.t.Context(), k.caller(), records); err != nil && s.model.mustAdmit(k) {
		s.t.Fatalf("%s cannot publish its rotations: %v", k, err)
	}
}

// sendUnconfirmed pushes all of a host's mail again, because the recipient
// never confirms any. It omits mail that the relay cannot know to be from the same host.
func (s *scenario) sendUnconfirmed(k *hostKey) []*modelMail {
	if !slices.ContainsFunc(s.mail, func(m *modelMail) bool { return m.sender == k }) {
		s.mail = append(s.mail, s.newMail(k))
	}
	mail := matching(s.mail, func(m *modelMail) bool { return s.model.linked(m.sender, k) })
	results, err := s.push(k, mail...)
	if err != nil {
		s.t.Fatalf("%s can pull, but not push: %v", k, err)
	}
	for i, result := range results {
		if strings.HasPrefix(result.Status, "rejected") && s.model.mustDeliver(mail[i]) {
			s.t.Fatalf("the mail of %s is %s", k, result.Status)
		}
	}
	return mail
}

// deliverable returns what the recipient can pull. It acknowledges nothing.
func (s *scenario) deliverable() []client.PulledItem {
	items, err := s.pull(s.recipient.current())
	if err != nil {
		s.t.Fatalf("the recipient cannot pull: %v", err)
	}
	return items
}

// queuedMail returns the messages among the deliverable items.
func (s *scenario) queuedMail() []*modelMail {
	items := s.deliverable()
	return matching(s.mail, func(m *modelMail) bool {
		return slices.ContainsFunc(items, func(it client.PulledItem) bool { return it.ID == m.id })
	})
}

func (s *scenario) checkDelivery(sent []*modelMail) {
	queued := s.queuedMail()
	for i, m := range s.mail {
		delivered := slices.Contains(queued, m)
		if delivered && s.model.mustWithhold(m.id, s.recipient.current()) {
			s.t.Fatalf("message %d from %s is delivered, although it was held or discarded", i, m.sender)
		}
		if !delivered && slices.Contains(sent, m) && s.model.mustDeliver(m) {
			s.t.Fatalf("message %d from %s was accepted, but is not delivered", i, m.sender)
		}
	}
}
