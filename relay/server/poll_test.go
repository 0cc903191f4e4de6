package server_test

//test:file core

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// waitAnHour is a long poll that no test outlasts, on a rig with longPolls.
const waitAnHour = "/v2/relay/items?after=0&wait=3600"

// longPolls is a rig option that lets a poll wait for an hour, so that only the event under
// test can end it.
func longPolls(s *setup) { s.Limits.MaxWaitS = 3600 }

// fullPage asks for more than the default page.
const fullPage = "/v2/relay/items?max_bytes=8388608"

// poll starts a long poll in the background.
func (r *rig) poll(h *wiretest.Host, target string) <-chan *reply {
	q := r.request(h, "GET", target, nil)
	done := make(chan *reply, 1)
	go func() { done <- r.do(q) }()
	return done
}

func TestLongPollIsWokenByAPush(t *testing.T) {
	r := newRig(t, longPolls)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	done := r.poll(beta, "/v2/relay/items?after=0&wait=9000") // capped at the maximum wait
	r.wantLongPolls(1)
	r.mustPush(alpha, mail(alpha, beta))
	testkit.Equal(t, "items", len(testkit.Receive(t, "the poll", done).page().Items), 1)
	testkit.Equal(t, "items when mail is already queued", len(r.call(beta, "GET", waitAnHour, nil).page().Items), 1)
	r.wantLongPolls(0)
}

func TestLongPollsOfAKeyAreBounded(t *testing.T) {
	r := newRig(t, longPolls, limits(func(l *relay.Limits) { l.PollsPerKey = 2 }))
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	one, two := r.poll(beta, waitAnHour), r.poll(beta, waitAnHour)
	r.wantLongPolls(2)
	testkit.Equal(t, "a third", len(r.call(beta, "GET", waitAnHour, nil).page().Items), 0)
	other := r.poll(alpha, waitAnHour)
	r.wantLongPolls(3)
	r.mustPush(alpha, mail(alpha, beta))
	testkit.Equal(t, "one", len(testkit.Receive(t, "the poll", one).page().Items), 1)
	testkit.Equal(t, "two", len(testkit.Receive(t, "the poll", two).page().Items), 1)
	r.mustPush(beta, mail(beta, alpha))
	testkit.Equal(t, "the other", len(testkit.Receive(t, "the poll", other).page().Items), 1)
}

// The stop gives requests an hour to finish, so it must end the poll itself.
func TestLongPollsEndAtAStop(t *testing.T) {
	r := newRig(t, longPolls, times(server.Timeouts{Stop: time.Hour}))
	beta := r.enrol("beta")
	done := r.poll(beta, waitAnHour)
	r.wantLongPolls(1)
	r.serving.BeginStop()
	testkit.Equal(t, "items", len(testkit.Receive(t, "the poll", done).page().Items), 0)
	r.serving.Stop()
}

func TestClientThatGoesAwayFreesItsPoll(t *testing.T) {
	r := newRig(t, longPolls)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for _, body := range []any{nil, "with a body"} {
		ctx, leave := context.WithCancel(t.Context())
		q := r.request(beta, "GET", waitAnHour, body).WithContext(ctx)
		done := make(chan error, 1)
		go func() {
			_, err := r.client.Do(q)
			done <- err
		}()
		r.wantLongPolls(1)
		leave()
		if err := <-done; err == nil {
			t.Error("the poll got a response")
		}
		r.wantLongPolls(0)
	}
	r.mustPush(alpha, mail(alpha, beta))
}

func TestRevokedWhileItPolls(t *testing.T) {
	r := newRig(t, longPolls)
	beta := r.enrol("beta")
	done := r.poll(beta, waitAnHour)
	r.wantLongPolls(1)
	testkit.Must(r.Relay.RevokeHost(t.Context(), beta.Pub(), relay.Action{Actor: "test"}))
	testkit.Receive(t, "the poll", done).wantStatus(401)
}

func TestBlockedWhileItPolls(t *testing.T) {
	r := newRig(t, longPolls)
	beta := r.enrol("beta")
	done := r.poll(beta, waitAnHour)
	r.wantLongPolls(1)
	if _, err := r.Relay.Block(t.Context(), beta.Pub(), time.Time{}, relay.Action{Actor: "test", Reason: "it floods the others"}); err != nil {
		t.Fatal(err)
	}
	testkit.Receive(t, "the poll", done).wantStatus(401).wantBody(`{"error":"it floods the others","code":"DENIED"}`)
}

func TestEpochChangesWhileItPolls(t *testing.T) {
	r := newRig(t, longPolls)
	beta := r.enrol("beta")
	done := r.poll(beta, waitAnHour+"&epoch="+r.epoch())
	r.wantLongPolls(1)
	epoch := testkit.Must(r.Relay.RotateEpoch(t.Context(), "test", "test"))
	testkit.Receive(t, "the poll", done).wantStatus(409).wantBody(`{"error":"the epoch has changed","epoch":"%s"}`, epoch)
}

// A pull that waited would also get an empty page, so the test checks the time waited.
func TestPullDoesNotWaitIfMaxWaitIsZero(t *testing.T) {
	waited := make(chan time.Duration, 1)
	r := newRig(t, func(s *setup) {
		s.Limits.MaxWaitS = 0
		s.Server.Answered = func(a server.CompletedRequest) {
			if a.Route == "/v2/relay/items" {
				waited <- a.Waited
			}
		}
	})
	page := r.call(r.enrol("beta"), "GET", "/v2/relay/items?after=0&wait=1", nil).wantStatus(200).page()
	testkit.Equal(t, "items", len(page.Items), 0)
	testkit.Equal(t, "time waited", <-waited, 0)
}

// A poll starts while memory is free and wakes with a page that no longer fits.
func TestLongPollWakesWithoutMemory(t *testing.T) {
	r := newRig(t, longPolls, times(server.Timeouts{Share: 20 * time.Millisecond}), noRates,
		func(s *setup) {
			s.Limits.BodyBytesInFlight = 5 * cap8
		})
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	fill(r, alpha, beta, 5)
	head := r.call(beta, "GET", fullPage, nil).page().Items[4].Seq
	done := r.poll(beta, fmt.Sprintf("/v2/relay/items?after=%d&wait=3600", head))
	r.wantLongPolls(1)
	for range 4 { // all the pages that one host may hold
		c := r.dial()
		testkit.NoError(t, c.(*net.TCPConn).SetReadBuffer(4096))
		testkit.Must(io.WriteString(c, r.rawHead(beta, "GET", fullPage, nil)))
		testkit.Equal(t, "status", testkit.Must(http.ReadResponse(bufio.NewReader(c), nil)).StatusCode, 200)
		defer c.Close()
	}
	r.mustPush(alpha, mail(alpha, beta))
	testkit.Receive(t, "the poll", done).wantStatus(503, "BUSY")
}
