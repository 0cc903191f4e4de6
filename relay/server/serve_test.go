package server_test

//test:file core

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestStopIsBounded(t *testing.T) {
	r := newRig(t, times(server.Timeouts{Stop: 50 * time.Millisecond}))
	alpha := r.enrol("alpha")
	c := r.dial()
	testkit.Must(io.WriteString(c, r.rawHead(alpha, "POST", "/v2/relay/items", nil, "Content-Length: 100", "Expect: 100-continue")))
	b := make([]byte, 1)
	testkit.Must(c.Read(b)) // the server now waits up to an hour for the body
	r.serving.Stop()
	io.Copy(io.Discard, c) // returns when the server closes the connection
}

func TestUnexpectedEndOfServingIsAnError(t *testing.T) {
	r := newRig(t)
	l := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	l.Close()
	if err := r.server.Serve(t.Context(), l); err == nil {
		t.Error("serve on a closed listener: got nil; want an error")
	}
}

// failingObserver is an observer that simulates a bug inside a transaction.
type failingObserver struct{}

func (failingObserver) Observe(_ store.Tx, e relay.Effect) error {
	if e.Kind == relay.Accepted {
		return errors.New("no such table: secrets")
	}
	return nil
}

func TestPanicsReturn500AndAreLogged(t *testing.T) {
	r := newRig(t, func(s *setup) {
		s.Observers = []relay.Observer{failingObserver{}}
		s.Limits.BodyBytesInFlight = 8 << 10 // fits two small bodies
		s.Authority = authorityFunc(func(a relay.Applicant) (relay.Grant, error) {
			if a.Name == "bug" {
				panic("a bug")
			}
			return relay.Grant{OK: true, By: "test"}, nil
		})
	}, times(server.Timeouts{Share: time.Millisecond}))
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for msg, p := range map[string]*reply{
		"request panicked": r.tryEnrol(wiretest.NewHost("bug")),
		"request failed":   r.call(alpha, "POST", "/v2/relay/items", m{"items": []any{mail(alpha, beta)}}),
	} {
		id := p.header.Get("X-Request-Id")
		p.wantStatus(500).wantBody(`{"error":"internal error, request %s","code":"INTERNAL"}`, id)
		testkit.Equal(t, msg, len(r.logs.find(map[string]string{"msg": msg, "level": "ERROR", "id": id})), 1)
	}
	for range 4 { // a panic must not leak body memory
		r.tryEnrol(wiretest.NewHost("bug")).wantStatus(500)
	}
	testkit.Equal(t, "items", testkit.Must(r.Relay.Status(t.Context())).Totals.Items, 0)
}

func TestHealth(t *testing.T) {
	r := newRig(t)
	r.call(nil, "GET", "/healthz", nil).wantStatus(200).wantBody(`{"ok":true}`)
	r.call(nil, "HEAD", "/healthz", nil).wantStatus(200).wantBody(``)
	r.call(nil, "GET", "/readyz", nil).wantStatus(200).wantBody(`{"ok":true,"problems":[]}`)
	r.Clock.Advance(3 * relay.HeartbeatInterval)
	r.call(nil, "GET", "/readyz", nil).wantStatus(503).wantBody(`{"ok":false,"problems":["no recent heartbeat was written to the store: check the relay's log and the disk"]}`)
	r.call(nil, "GET", "/healthz", nil).wantStatus(200)
	testkit.NoError(t, r.Relay.WriteHeartbeat(t.Context()))
	r.call(nil, "GET", "/readyz?x=1", nil).wantStatus(200)
}

func TestClosedStore(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	testkit.NoError(t, r.Store.Close())
	r.call(nil, "GET", "/readyz", nil).wantStatus(503).wantBody(`{"ok":false,"problems":["the store cannot be read: check the relay's log"]}`)
	r.call(nil, "GET", "/healthz", nil).wantStatus(200)
	r.call(alpha, "GET", "/v2/relay/items?after=0", nil).wantStatus(503, "STOPPING")
	r.call(nil, "GET", "/v2/relay/info", nil).wantStatus(503, "STOPPING")
	r.OpenStore() // for the check at the end of the test
}
