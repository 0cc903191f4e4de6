package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// These steps end an enrolment without the operator.

const leavePath = "/v2/relay/leave"

// recordedLeave is a request to leave, as an eavesdropper has it.
type recordedLeave struct {
	key    *hostKey
	uri    string
	header http.Header
	body   []byte
}

// RoundTrip sends a request, and records it if it is one to leave.
func (l *recordedLeave) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Close = true
	if r.URL.Path == leavePath {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		l.uri, l.header, l.body = r.URL.RequestURI(), r.Header, body
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return http.DefaultTransport.RoundTrip(r)
}

// post sends a request to the relay, and returns the status of the response.
func (s *scenario) post(uri string, header http.Header, body []byte) int {
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, s.relay.url+uri, bytes.NewReader(body))
	testkit.Succeeds(s.t, "make the request", err)
	request.Header, request.Close = header, true
	response, err := http.DefaultClient.Do(request)
	testkit.Succeeds(s.t, "post to "+uri, err)
	testkit.Succeeds(s.t, "close the response", response.Body.Close())
	return response.StatusCode
}

// collect pulls and acknowledges all of k's mail.
func (s *scenario) collect(k *hostKey) []client.PulledItem {
	items, err := s.pull(k)
	testkit.Succeeds(s.t, "pull as "+k.label, err)
	if len(items) > 0 {
		info, err := s.relay.client.Info(s.t.Context(), nil)
		testkit.Succeeds(s.t, "info", err)
		_, err = s.relay.client.Ack(s.t.Context(), k.caller(), info.Epoch, items[len(items)-1].Seq)
		testkit.Succeeds(s.t, "ack as "+k.label, err)
	}
	return items
}

// leave has a host leave. It may return, be revoked afterwards, or give its name to a new host.
func (s *scenario) leave() bool {
	k := s.pick(s.hosts[1:]).current()
	if !s.model.mustAdmit(k) || !s.isServed(k) {
		return false
	}
	canPassName := s.holdsItsName(k.host)
	left := s.leaveAs(k)
	switch {
	case canPassName && s.chance(60):
		s.takeName(k.host, left)
		s.reach(nameFreedByLeaving)
	case s.chance(25):
		s.logf("revoke %s, which has left", k)
		s.act(true, "enrolments", "revoke", k.Pub().Fingerprint())
		s.model.add(fact{kind: factRevoked, key: k})
	default:
		k.host.away = s.chance(40)
	}
	return true
}

// leaveAs ends k's enrolment, which must not affect the mail that it has sent.
func (s *scenario) leaveAs(k *hostKey) *fact {
	s.logf("%s leaves", k)
	s.collect(k)
	before := s.deliverable()
	recorded := &recordedLeave{key: k}
	relayClient, err := client.New(s.relay.url, client.Options{Timeout: time.Minute, Transport: recorded})
	testkit.Succeeds(s.t, "make a client", err)
	defer relayClient.Close()
	testkit.Succeeds(s.t, "leave", relayClient.Leave(s.t.Context(), k.caller()))
	s.leaves = append(s.leaves, recorded)
	if s.isServed(k) {
		s.t.Fatalf("%s is served, although it has left", k)
	}
	after := s.deliverable()
	if len(after) < len(before) || !slices.EqualFunc(before, after[:len(before)], func(a, b client.PulledItem) bool { return a.ID == b.ID }) {
		s.t.Fatalf("the recipient's %d items have changed after %s left", len(before), k)
	}
	for _, it := range after[len(before):] { // a store that has gone back in time gets its newer mail while it serves
		if !slices.ContainsFunc(s.mail, func(m *modelMail) bool { return m.id == it.ID }) {
			s.t.Fatalf("the recipient has the unknown item %s after %s left", it.ID, k)
		}
		s.relay.WaitForText("merged the waiting mail in the bucket", 1)
	}
	return s.model.add(fact{kind: factLeft, key: k})
}

// replayLeaves repeats each request to leave whose key is enrolled again.
func (s *scenario) replayLeaves() {
	for _, l := range s.leaves {
		if !s.isServed(l.key) {
			continue
		}
		status := s.post(l.uri, l.header, l.body)
		if !s.isServed(l.key) {
			s.t.Fatalf("a replayed request ended a later enrolment of %s, with status %d", l.key, status)
		}
		if !slices.Contains(s.reached, leaveReplayed) {
			s.reach(leaveReplayed)
		}
	}
}

// holdsItsName reports whether h works with an account. If so, it checks that no new host can take its name.
func (s *scenario) holdsItsName(h *modelHost) bool {
	if h.account == "" || s.model.authority() != accountAuthority || !s.worksUnderOneName(h) {
		return false
	}
	if s.enrolKey(s.namesake(h).current(), "") == nil {
		s.t.Fatalf("a new host of the account %s took the name of %s, which works", h.account, h.current())
	}
	return true
}

// namesake returns a new host with h's name and account, and a sign-in of its own.
func (s *scenario) namesake(h *modelHost) *modelHost {
	next := newModelHost(fmt.Sprint("host", len(s.hosts)), h.account)
	next.names[0], next.current().Name = h.names[0], h.names[0]
	return next
}

// takeName enrols a new host under the name of old. freed is the end of old's enrolment.
func (s *scenario) takeName(old *modelHost, freed *fact) {
	h := s.namesake(old)
	h.nameFreedBy, h.nameShared = freed, true
	old.gone, old.nameShared = true, true
	s.hosts = append(s.hosts, h)
	s.logf("%s takes the name of %s", h.current(), old.current())
	testkit.Succeeds(s.t, "enrol under the freed name", s.enrolKey(h.current(), ""))
	if items := s.collect(h.current()); len(items) > 0 {
		s.t.Fatalf("%s gets %d items of %s", h.current(), len(items), old.current())
	}
}

// denyAtIssuer pushes a deny list that names k.
func (s *scenario) denyAtIssuer(k *hostKey) {
	s.logf("the issuer denies %s", k)
	entry := jwkstest.JSON{"host_fp": k.Pub().Fingerprint(), "client_id": k.host.id}
	token := s.issuerKey.DenyToken(s.relay.issuer, tokenAudience, fmt.Sprint("list", len(s.events)), time.Now(), entry)
	header := http.Header{"Content-Type": {"application/json"}}
	if status := s.post("/v2/relay/deny", header, jwkstest.Marshal(jwkstest.JSON{"token": token})); status != http.StatusOK {
		s.t.Fatalf("got status %d for the deny list; want 200", status)
	}
}

// replaceLostHost has the issuer deny a host that has mail waiting, and a new host take its name.
func (s *scenario) replaceLostHost() bool {
	h := s.pick(s.hosts[1:])
	if !s.holdsItsName(h) {
		return false
	}
	k := h.current()
	s.wantAccepted(k, k, 1)
	s.checkCopiedSignIn(h)
	s.denyAtIssuer(k)
	s.checkCopiedSignIn(h)
	s.takeName(h, s.model.add(fact{kind: factRevoked, key: k}))
	s.checkCopiedSignIn(h)
	s.reach(lostHostReplaced)
	return true
}

// checkCopiedSignIn requires that h's sign-in enrols no other key.
func (s *scenario) checkCopiedSignIn(h *modelHost) {
	for _, name := range []string{h.names[0], "copy"} {
		if s.enrolAs(h.newKey(nil), name, "") == nil {
			s.t.Fatalf("the sign-in of %s enrols another key as %s", h.current(), name)
		}
	}
}
