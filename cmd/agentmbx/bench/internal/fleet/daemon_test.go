package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay"
	realhost "github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const relayURL = "http://127.0.0.1:1" // never dialled

// online is how many hosts of the group run: the introducer and one member.
const online = 2

// tally counts requests and pushed items by their host and description.
type tally map[string]int

// network connects hosts to a relay in memory, and counts the requests that reach it.
type network struct {
	*relaytest.Rig
	mu      sync.Mutex
	handler http.Handler // nil while the relay is stopped
	tally   tally
}

func newNetwork(t *testing.T) *network {
	n := &network{Rig: relaytest.New(t), tally: tally{}}
	n.UseRealTime()
	n.Limits.EnrolPerMinute = 1000 // the real hosts rotate all at once
	return n
}

func (n *network) setHandler(h http.Handler) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.handler = h
}

func (n *network) startRelay() {
	n.StartRelay()
	n.setHandler(server.New(server.Options{Relay: n.Relay.Relay}))
}

func (n *network) stopRelay() {
	n.setHandler(nil)
	n.Relay.StopPolls()
}

// takeTally returns the requests since the last call.
func (n *network) takeTally() tally {
	n.mu.Lock()
	defer n.mu.Unlock()
	taken := n.tally
	n.tally = tally{}
	return taken
}

// link is one host's connection to the network.
type link struct {
	*network
	host int
}

func (l link) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	var body []byte
	if r.Body != nil {
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	l.mu.Lock()
	handler := l.handler
	if handler != nil {
		for _, what := range describeRequest(r, body) {
			l.tally[fmt.Sprintf("host %d: %s", l.host, what)]++
		}
	}
	l.mu.Unlock()
	if handler == nil {
		return nil, errors.New("connection refused")
	}
	served := httptest.NewRequestWithContext(r.Context(), r.Method, r.URL.RequestURI(), bytes.NewReader(body))
	served.Header = r.Header
	return relaytest.ServeInMemory(handler, served), nil
}

// describeRequest returns a request's route with whatever sets its cost, and each item that it pushes.
func describeRequest(r *http.Request, body []byte) []string {
	var content struct {
		Keys, Former, Rotations []json.RawMessage
		Items                   []struct{ Kind string }
	}
	_ = json.Unmarshal(body, &content) // most requests have none of these
	route := r.Method + " " + r.URL.Path
	if wait := r.URL.Query().Get("wait"); wait != "" {
		route += " for " + wait + " s"
	}
	if r.URL.Query().Has("stream") {
		route += ", streamed"
	}
	if len(content.Keys)+len(content.Former)+len(content.Rotations) > 0 {
		route += fmt.Sprintf(" with %d keys, %d former keys and %d rotations", len(content.Keys), len(content.Former), len(content.Rotations))
	}
	list := []string{route}
	for _, it := range content.Items {
		list = append(list, it.Kind)
	}
	return list
}

// group is a group of real or imitated hosts.
type group struct {
	sendAndAck func()             // a message from the introducer to the member
	setDown    func(stopped bool) // precedes a stop or follows a start of the relay
}

// startDaemons creates a real group whose hosts have rotated as often as a fleet's.
func startDaemons(ctx context.Context, t *testing.T, n *network) group {
	n.OpenStore()
	n.startRelay()
	hosts := make([]*realhost.Host, GroupSize)
	syncAll := func() {
		for _, h := range hosts {
			testkit.Must(h.Once(ctx))
		}
		time.Sleep(2 * lookupInterval)
	}
	var joinLink wire.Link
	for i := range hosts {
		o := realhost.Options{Home: filepath.Join(t.TempDir(), "home"), Transport: link{n, i}}
		testkit.NoError(t, realhost.Init(ctx, o, fmt.Sprint("host-", i)))
		// A file watch would stop synctest's clock. A daemon polls if it cannot open this file.
		wakeFile := filepath.Join(o.Home, "daemon.wake")
		testkit.NoError(t, os.RemoveAll(wakeFile), os.Symlink("nowhere", wakeFile))
		h := testkit.Must(realhost.Open(ctx, o))
		t.Cleanup(func() { testkit.NoError(t, h.Close()) })
		h.SwitchLANOff()
		hosts[i] = h
		if i == 0 {
			testkit.Must(h.SetRelay(ctx, relayURL, ""))
			joinLink = testkit.Must(h.NewPairLink(ctx, realhost.LinkOptions{Life: time.Hour, GroupUses: GroupSize - 1}))
		} else {
			testkit.Must(h.JoinLink(ctx, joinLink))
		}
	}
	syncAll()
	syncAll()
	for _, h := range hosts {
		for range rotations {
			testkit.Must(h.RotateKey(ctx))
		}
	}
	for range 4 {
		syncAll()
	}
	time.Sleep(10 * day) // until the introducer has forgotten the link
	for range 3 {
		syncAll()
	}
	var daemons sync.WaitGroup
	t.Cleanup(daemons.Wait)
	for _, h := range hosts[:online] {
		daemons.Go(func() {
			if err := h.Daemon(ctx, realhost.DaemonOptions{}); err != nil {
				t.Error(err)
			}
		})
	}
	return group{setDown: func(bool) {}, sendAndAck: func() {
		sent := testkit.Must(hosts[0].Send(ctx, realhost.Draft{From: "owner", To: []string{"owner@host-1"}, Subject: "Build ok", Body: "The build is green."}))
		time.Sleep(agentDelay)
		testkit.Must(hosts[1].Read(ctx, "owner", sent.ID))
		testkit.Must(hosts[1].Ack(ctx, "owner", sent.ID, "", ""))
	}}
}

func startImitation(ctx context.Context, t *testing.T, n *network) group {
	dir := t.TempDir()
	testkit.NoError(t, Seed(ctx, dir, GroupSize, 0))
	n.Dir = filepath.Join(dir, StoreDir)
	var err error
	n.Key, _, err = relay.LoadKey(n.Dir, "", true)
	testkit.NoError(t, err)
	n.OpenStore()
	n.startRelay()
	f := testkit.Must(Open(dir))
	t.Cleanup(func() { testkit.NoError(t, f.ledger.firstFault(), f.Close()) })
	for i, h := range f.hosts[:online] {
		testkit.NoError(t, h.start(ctx, relayURL, link{n, i}, 0))
	}
	return group{
		sendAndAck: func() { f.hosts[0].send(f.hosts[1], time.Now(), new(load.Histogram)) },
		setDown: func(stopped bool) {
			if stopped {
				f.RelayStopped()
			} else {
				f.RelayStarted()
			}
		},
	}
}

// observe returns the requests of a group in each situation, on a clock that skips all waits.
func observe(t *testing.T, start func(context.Context, *testing.T, *network) group) map[string]tally {
	tallies := map[string]tally{}
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		g := start(t.Context(), t, n)
		watch := func(situation string, length time.Duration, event func()) {
			n.takeTally()
			end := time.Now().Add(length)
			event()
			synctest.Sleep(time.Until(end))
			tallies[situation] = n.takeTally()
		}
		restart := func(whileStopped func()) {
			testkit.NoError(t, n.Relay.WriteHeartbeat(t.Context()))
			g.setDown(true)
			n.stopRelay()
			time.Sleep(5 * time.Second)
			whileStopped()
			n.startRelay()
			g.setDown(false)
		}
		time.Sleep(time.Second)
		restart(func() {})           // so that no periodic info request is due in the next minutes
		time.Sleep(45 * time.Second) // until every host has learned its tags and probed for streamed polls
		watch("a message", time.Minute, g.sendAndAck)
		watch("a restart", time.Minute, func() { restart(func() {}) })
		watch("a new epoch", time.Minute, func() {
			restart(func() { testkit.Must(n.Relay.RotateEpoch(t.Context(), "test", "a restore")) })
		})
		watch("idle", sessionLife, func() {})
	})
	return tallies
}

//test:slow
func TestHostsMakeTheRequestsOfDaemons(t *testing.T) {
	daemons, imitation := observe(t, startDaemons), observe(t, startImitation)
	for situation, want := range daemons {
		got := imitation[situation]
		if len(want) == 0 {
			t.Errorf("%s: the daemons made no request", situation)
		}
		all := maps.Clone(want)
		maps.Copy(all, got)
		for _, what := range slices.Sorted(maps.Keys(all)) {
			if diff := got[what] - want[what]; max(diff, -diff) > toleranceOf(situation, what) {
				t.Errorf("%s: %s: got %d; a daemon has %d", situation, what, got[what], want[what])
			}
		}
	}
}

// toleranceOf returns by how much a count can depend on the phase of a host's timers, or on the
// order in which member lists cross.
func toleranceOf(situation, what string) int {
	containsAny := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(what, part) })
	}
	isPeriodic := containsAny("items for ", "lookup") && !containsAny(" 0 former keys")
	switch {
	case situation == "a new epoch" && containsAny("info"):
		return 3
	case situation == "a new epoch" && containsAny("items for ", "envelope", "POST /v2/relay/items", "ack"):
		return 2
	case isPeriodic:
		return 1
	case situation == "a restart", situation == "a new epoch":
		// A daemon that reconnects skips its first pull if the long poll has begun already.
		if strings.HasSuffix(what, "GET /v2/relay/items") {
			return 1
		}
	}
	return 0
}
