package server_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const notAccepted = "rejected:sender not accepted by target"

func (s *site) pushStatus(from, to *legacyHost) string {
	return s.push(from.Host, mail(from.Host, to.Host))[0].Status
}

func (s *site) hasState(h *legacyHost) bool {
	err := s.stores[0].View(s.t.Context(), func(v store.Reader) error { _, err := v.State(h.stateRow()); return err })
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		s.t.Fatal(err)
	}
	return err == nil
}

func TestLegacyHostRepublishesItsListAfterARestore(t *testing.T) {
	onEachStore(t, requireApproval, func(t *testing.T, s *site) {
		removed, h := s.pairedHosts()
		added, stranger := s.newHost("gamma"), s.newHost("stranger")
		testkit.Must(s.Relay.Approve(t.Context(), []wire.PublicKey{added.Pub()}, nil, byOperator))
		s.run(1, added)
		restore := s.backUp(h)
		h.peers = []wire.PublicKey{added.Pub()}
		s.run(1, h)
		restore()

		s.Clock.Advance(5 * time.Minute) // h is offline
		s.restart()
		testkit.Equal(t, "a new peer, before the host is back", s.pushStatus(added, h), notAccepted)
		s.run(1, h, stranger)
		testkit.Equal(t, "a new peer", s.pushStatus(added, h), "accepted")
		testkit.Equal(t, "a removed peer", s.pushStatus(removed, h), notAccepted)

		s.restart()
		s.run(5, h, stranger)
		testkit.Equal(t, "enrolments", h.enrolments, 2)
		testkit.Equal(t, "mails received", len(h.received), 1)
		testkit.Equal(t, "enrolments of a stranger", stranger.enrolments, 0)

		testkit.Must(s.Relay.RevokeHost(t.Context(), removed.Pub(), byOperator))
		s.run(1, removed)
		removed.tryEnrol("").wantStatus(403, "REVOKED")
	})
}

func TestRequestsForASenderListBackOff(t *testing.T) {
	onEachStore(t, nil, func(t *testing.T, s *site) {
		a, h := s.pairedHosts()
		testkit.Must(s.Relay.RotateEpoch(t.Context(), "test", "failover"))
		h.losesResponses = true
		s.pushStatus(a, h)
		s.run(30, h)
		testkit.Equal(t, "enrolments in a minute without a list", h.enrolments-1, 6)
		testkit.Equal(t, "mails received meanwhile", len(h.received), 1)

		h.losesResponses = false
		for range 3 {
			s.Clock.Advance(time.Hour)
			s.run(1, h)
		}
		testkit.Equal(t, "enrolments once it can publish", h.enrolments-1, 7)
	})
}

func TestOnlyAStaleListHidesYou(t *testing.T) {
	s := newSite(t, "", nil)
	ours, h := s.pairedHosts()
	ours.userAgent = "agentmbx"
	listless := s.newHost("listless")
	listless.tryEnrol("").wantStatus(200)
	testkit.Must(s.Relay.RotateEpoch(t.Context(), "test", "restore"))
	testkit.Equal(t, "our own host has you", ours.info().You != nil, true)
	testkit.Equal(t, "a host without a list has you", listless.info().You != nil, true)

	s.run(1, h)
	old := *h
	h.Host = wiretest.NewHost(h.Name)
	s.call(nil, "POST", "/v2/relay/rotate", fmt.Sprintf(`{"rotation":%s}`, wire.MakeRotation(old.Key, h.Key, h.Name, h.Enc.Public(), s.Clock.Now()))).wantStatus(200)
	testkit.Equal(t, "a rotated host has you", h.info().You != nil, true)
	testkit.Equal(t, "state of the old key", s.hasState(&old), false)
	testkit.Must(s.Relay.ForgetHosts(t.Context(), []wire.PublicKey{h.Pub()}, time.Time{}, byOperator))
	testkit.Equal(t, "state of a forgotten host", s.hasState(h), false)
}

//test:slow
func TestLegacyBacklogGetsThrough(t *testing.T) {
	const large = wire.MaxPlainBody
	onEachStore(t, nil, func(t *testing.T, s *site) {
		a, b := s.pairedHosts()
		a.send(b, 30, 10)
		a.send(b, 10, large)
		mails, rounds := 40, 0
		for ; len(a.outbox) > 0 && rounds < 10; rounds++ {
			s.run(1, a, b)
			if rounds == 0 {
				a.userAgent = "agentmbx"
				testkit.Equal(t, "max_batch of our own host", a.info().Limits.MaxBatch, 200)
				a.userAgent = "node"
				testkit.Equal(t, "max_batch of another host", b.info().Limits.MaxBatch, 200)
			}
			a.send(b, 1, 10) // new mail passes while the backlog waits for its retry
			mails++
			s.run(1, a, b)
			s.Clock.Advance(time.Hour)
		}
		if len(b.received) != mails {
			t.Fatalf("%d of %d mails arrived in %d rounds, with %d responses 413", len(b.received), mails, rounds, a.tooLarge)
		}
		got := testkit.Must(s.Relay.Rejections(t.Context()))
		if len(got) != 1 || got[0].Sender != a.Pub() || got[0].Count != int64(a.tooLarge) || !strings.Contains(got[0].Reason, "413") {
			t.Errorf("rejections: got %+v; want the %d oversized pushes", got, a.tooLarge)
		}
		s.Clock.Advance(time.Hour)
		testkit.Equal(t, "max_batch two hours later", a.info().Limits.MaxBatch, 200)
	})
}

// announcePush sends only the header of a push in the name of h, without a valid signature,
// and waits for the response.
func (s *site) announcePush(h *legacyHost, length int) {
	c := s.dial()
	testkit.Must(io.WriteString(c, s.rawHead(h.Host, "POST", "/v2/relay/items", nil, fmt.Sprint("Content-Length: ", length))))
	testkit.NoError(s.t, c.(*net.TCPConn).CloseWrite())
	testkit.Must(c.Read(make([]byte, 1)))
}

func TestSmallBatchRecovers(t *testing.T) {
	onEachStore(t, nil, func(t *testing.T, s *site) {
		a, b := s.pairedHosts()
		stranger := s.newHost("stranger")
		s.announcePush(stranger, 9<<20)
		testkit.Equal(t, "state of a key that is not enrolled", s.hasState(stranger), false)
		testkit.Equal(t, "its rejections", len(testkit.Must(s.Relay.Rejections(t.Context()))), 0)
		s.announcePush(a, 1000)
		testkit.Equal(t, "max_batch after a small push was cut off", a.info().Limits.MaxBatch, 200)
		s.announcePush(b, 4<<20)
		testkit.Equal(t, "max_batch after a large push was cut off", b.info().Limits.MaxBatch, 5)

		s.announcePush(a, 9<<20)
		s.restart()
		for _, want := range []int{5, 20, 80} {
			testkit.Equal(t, "max_batch", a.info().Limits.MaxBatch, want)
			a.send(b, want, 10)
			s.run(1, a)
		}
		testkit.Equal(t, "max_batch after three full pushes", a.info().Limits.MaxBatch, 200)
	})
}

func TestLegacyHostOnASlowLine(t *testing.T) {
	s := newSite(t, "", nil)
	a, b := s.pairedHosts()
	b.bitsPerSecond = 1_000_000
	a.send(b, 8, 60_000)
	a.send(b, 2, wire.MaxPlainBody)
	s.run(1, a)
	if size := len(b.call("GET", "/v1/relay/messages", nil).wantStatus(200).body); size > 1<<20 {
		t.Errorf("a v1 page has %d bytes; want at most 1 MiB", size)
	}
	testkit.Equal(t, "items with max_bytes", len(b.call("GET", "/v2/relay/items?max_bytes=8388608", nil).page().Items), 10)
	s.run(1, b)
	testkit.Equal(t, "mails received", len(b.received), 10)
}

//test:slow
func TestWaitingHostsLeaveTheEnrolmentLimit(t *testing.T) {
	fewCalls := func(o *relay.Options) { o.RequireApproval, o.Limits.EnrolPerMinute = true, 6 }
	onEachStore(t, fewCalls, func(t *testing.T, s *site) {
		var waiting []*legacyHost
		for i := range 6 { // more than the limit admits in a minute
			waiting = append(waiting, s.newHost(fmt.Sprint("waiting-", i)))
		}
		testkit.Must(s.Relay.Reject(t.Context(), []wire.PublicKey{waiting[0].Pub()}, byOperator))
		s.run(5, waiting...)
		approved := s.newHost("approved")
		testkit.Must(s.Relay.Approve(t.Context(), []wire.PublicKey{approved.Pub(), waiting[1].Pub()}, nil, byOperator))
		s.run(1, approved, waiting[1])
		testkit.Equal(t, "enrolments of a host approved in advance", approved.enrolments, 1)
		testkit.Equal(t, "enrolments of a host approved while it retried", waiting[1].enrolments, 1)

		for range 2 {
			s.Clock.Advance(time.Minute)
			s.run(5, waiting...)
		}
		_, invite, err := s.Relay.CreateInvite(t.Context(), 1, time.Hour, byOperator)
		testkit.NoError(t, err)
		s.newHost("invited").tryEnrol(invite).wantStatus(200)
		testkit.Equal(t, "enrolments of a waiting host", waiting[5].enrolments, 0)
	})
}

func TestEnrolmentLimitsBoundOneAddress(t *testing.T) {
	s := newSite(t, "", func(o *relay.Options) { o.RequireApproval, o.Limits.EnrolPerMinute = true, 2 })
	served := func(calls int, hosts ...*legacyHost) (n int) {
		for i := range calls {
			if h := hosts[i%len(hosts)]; h.call("POST", "/v1/relay/challenge", m{"host": h.Name, "pubkey": h.Pub()}).status == 200 {
				n++
			}
		}
		return n
	}
	var pending []*legacyHost
	for i := range 15 {
		pending = append(pending, s.newHost(fmt.Sprint("pending-", i)))
		pending[i].tryEnrol("").wantStatus(403, "DENIED")
		s.Clock.Advance(time.Minute)
	}
	approved := s.newHost("approved")
	testkit.Must(s.Relay.Approve(t.Context(), []wire.PublicKey{approved.Pub()}, nil, byOperator))
	testkit.Equal(t, "served for new keys", served(3, s.newHost("aa"), s.newHost("bb"), s.newHost("cc")), 2)
	testkit.Equal(t, "served for one pending key", served(5, pending[0]), 2)
	testkit.Equal(t, "served for the other pending keys", served(28, pending[1:]...), 18)
	testkit.Equal(t, "served for an approved key", served(5, approved), 2)
	s.Clock.Advance(time.Minute)
	served(200, pending[0])
	testkit.Equal(t, "served for an approved key during a flood", served(1, approved), 0)
}

func TestNamesKeepTheirCase(t *testing.T) {
	s := newSite(t, "", requireApproval)
	a, h := s.pairedHosts()
	for i, name := range []string{"Beta", "beta"} {
		h.Name = name
		s.run(3, h)
		testkit.Equal(t, "enrolments", h.enrolments, 2+i)
		ad, sig := wire.MakeEncAd(h.Key, name, h.Enc.Public(), s.Clock.Now(), s.Clock.Now().Add(time.Hour))
		h.call("POST", "/v2/relay/enc-key", fmt.Sprintf(`{"ad":%s,"sig":%q}`, ad, sig)).wantStatus(200)
		got := a.call("GET", "/v2/relay/enc-key?host=BETA", nil).wantStatus(200).json()
		testkit.Equal(t, "host", got["host"], any(name))
		testkit.Equal(t, "host in the advertisement", got["ad"].(m)["host"], any(name))
	}
}
