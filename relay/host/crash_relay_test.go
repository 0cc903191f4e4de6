package host

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// In these tests the relay is the child process that is killed, and the hosts keep running.

// relayTask describes a relay that kills itself at the point At. A point names a call
// (push, pull or ack) and a stage: "committing" (just before the commit), "committed" or
// "answering". By restricts it to the calls of one host key.
type relayTask struct {
	Dir, Key string
	Now      int64
	At, By   string
}

// crashTrigger wraps a store and a handler to kill the process at the task's point. Only
// one host may call at a time.
type crashTrigger struct {
	store.Store
	relayTask
	call atomic.Pointer[string] // the call in progress
}

func (a *crashTrigger) Update(ctx context.Context, fn func(store.Tx) error) error {
	call := *a.call.Load()
	err := a.Store.Update(ctx, func(tx store.Tx) error {
		err := fn(tx)
		if err == nil && a.At == call+":committing" {
			testkit.KillSelf()
		}
		return err
	})
	if err == nil && a.At == call+":committed" {
		testkit.KillSelf()
	}
	return err
}

func (a *crashTrigger) wrapHandler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		call := ""
		if a.By == in.Header.Get(wire.HeaderKey) {
			call = map[string]string{"POST /v2/relay/items": "push", "GET /v2/relay/items": "pull", "POST /v2/relay/ack": "ack"}[in.Method+" "+in.URL.Path]
		}
		a.call.Store(&call)
		if call != "" && a.At == call+":answering" {
			next.ServeHTTP(httptest.NewRecorder(), in)
			testkit.KillSelf()
		}
		next.ServeHTTP(out, in)
	})
}

// run prints the relay's URL and serves until the process is killed or the test closes its stdin.
func (c relayTask) run() error {
	ctx := context.Background()
	now := func() time.Time { return time.UnixMilli(c.Now).UTC() }
	key, err := wire.ParsePrivateKey(c.Key)
	if err != nil {
		return err
	}
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: c.Dir, Key: key.Public(), Now: now, SeqNow: func() int64 { return 0 }})
	if err != nil {
		return err
	}
	none := ""
	a := &crashTrigger{Store: st, relayTask: c}
	a.call.Store(&none)
	r, err := relay.New(ctx, relay.Options{Store: a, Key: key, Version: "test", Limits: relay.DefaultLimits(), Authority: authority.HostKey{}, Now: now})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	fmt.Println("http://" + l.Addr().String())
	return http.Serve(l, a.wrapHandler(server.New(server.Options{Relay: r.Relay})))
}

// killAt replaces the relay with a child process while during runs, and checks that the
// child was killed at point. It then restarts the relay in this process, so that the test
// can inspect it.
func (r *testRelay) killAt(point string, by *testHost, during func()) {
	r.w.t.Helper()
	r.Stop()
	task := childTask{Do: "relay", Relayed: relayTask{Dir: r.Dir, Key: r.Key.Seed(), Now: r.w.clock.Now().UnixMilli(), At: point, By: by.Key().String()}}
	child := task.start(r.w.t)
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(child.ReadLine())))
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ErrorHandler = func(out http.ResponseWriter, _ *http.Request, _ error) {
		if c, _, err := out.(http.Hijacker).Hijack(); err == nil {
			c.Close()
		}
	}
	r.mu.Lock()
	r.handler = proxy
	r.mu.Unlock()

	during()

	child.CloseStdin()
	if _, killed := child.Wait(); !killed {
		r.w.t.Errorf("the relay at %s: it exited; want it killed there", point)
	}
	r.Start()
}

//test:slow crash gate
func TestCrashOfTheRelayAtEachBoundary(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.tick()
	beta.tick()
	epoch := w.relay.Epoch()
	m1 := alpha.send(beta, "m1")
	alpha.lanFailedTwice()

	w.relay.killAt("push:committing", alpha, func() { testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0) })
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)

	w.relay.killAt("push:committed", alpha, func() { testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 0) })
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	item := w.relay.queuedItems(beta)[0]

	w.clock.Advance(time.Minute)
	w.relay.killAt("pull:answering", beta, func() {
		testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
		testkit.Equal(t, "seq", alpha.queryValue[int64]("SELECT seq FROM relay_sent WHERE msg = ?", m1), item.Seq)
		testkit.Equal(t, "time", alpha.queryValue[int64]("SELECT accepted_at FROM relay_sent WHERE msg = ?", m1), item.AcceptedAt.UnixMilli())
		testkit.Equal(t, "epoch", alpha.queryValue[string]("SELECT epoch FROM relay_sent WHERE msg = ?", m1), epoch)
		testkit.Equal(t, "outbox", alpha.outbox(), 0)
		testkit.Equal(t, "received", beta.tick().Relay.Received, 0)
	})
	testkit.Equal(t, "inbox", beta.inbox(), 0)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)

	w.relay.killAt("ack:committing", beta, func() { testkit.Equal(t, "received", beta.tick().Relay.Received, 1) })
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)
	testkit.Equal(t, "acked", w.relay.ackedBy(beta), 0)
	testkit.Equal(t, "inbox", beta.inbox(), 1)

	w.relay.killAt("ack:committed", beta, func() { testkit.Equal(t, "received", beta.tick().Relay.Received, 0) })
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	testkit.Equal(t, "acked", w.relay.ackedBy(beta), item.Seq)
	testkit.Equal(t, "not noted yet", beta.relayRow().Acked, 0)

	testkit.Equal(t, "received", beta.tick().Relay.Received, 0)
	testkit.Equal(t, "ack noted", beta.relayRow().Acked, item.Seq)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	m2 := alpha.send(beta, "m2")
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
	testkit.Equal(t, "m2 received", beta.tick().Relay.Received, 1)
	if seq := alpha.queryValue[int64]("SELECT seq FROM relay_sent WHERE msg = ?", m2); seq <= item.Seq {
		t.Errorf("seq of m2: got %d; want it above %d", seq, item.Seq)
	}
	testkit.Equal(t, "inbox with m2", beta.inbox(), 2)
	testkit.Equal(t, "epoch", w.relay.Epoch(), epoch)
}
