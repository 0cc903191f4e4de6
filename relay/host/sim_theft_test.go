package host

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// TestSimulationOfThefts has a thief send tasks, rotate and leave, before and after the operator revokes
// the host as stolen. A peer that has paused it must never again offer its mail or send it any, and
// must lose nothing. In the end, every peer that has open mail from it must have paused it.
//
//test:slow gate
func TestSimulationOfThefts(t *testing.T) {
	forEachSeed(t, func(s *sim) {
		s.addPairedHosts()
		s.ageHosts()
		x := &theftSim{sim: s, stolen: s.hosts[2], peers: s.hosts[:2], key: s.hosts[2].Key(), paused: map[*simHost]*pauseSnapshot{}}
		reportAt := 1 + s.rand.IntN(6)
		for s.steps++; s.steps <= 10; s.steps++ {
			if s.steps == reportAt {
				x.revoke(true)
			}
			for range 5 {
				x.event(s.pick(s.hosts...))
				x.work(s.pick(s.hosts...))
			}
			s.skip(s.pick(time.Minute, 3*time.Hour, simDay, 5*simDay))
		}
		s.endFaults()
		for range 3 {
			s.skip(time.Hour)
			for _, h := range s.hosts {
				x.work(h)
			}
		}
		x.checkEnd()
	})
}

type theftSim struct {
	*sim
	stolen *simHost
	peers  []*simHost
	key    wire.PublicKey // from before the theft
	paused map[*simHost]*pauseSnapshot
}

// pauseSnapshot is what a pause must keep as it is.
type pauseSnapshot struct {
	paired bool
	stored int      // the stolen host's messages here
	queued []string // the messages for it that had not left
}

func (x *theftSim) revoke(stolen bool) {
	x.logf("the operator revokes %s (stolen: %t)", x.stolen.Name(), stolen)
	if stolen {
		x.relay.revokeStolen(x.key)
	} else {
		x.relay.revokeKey(x.key)
	}
}

func (x *theftSim) event(h *simHost) {
	until := x.steps + 1 + x.rand.IntN(3)
	x.runOneOf(h.Name(), []simEvent{
		{16, "sends", func() { x.sendFrom(h) }},
		{2, fmt.Sprint("is offline until step ", until), func() { h.offline = until }},
		{2, fmt.Sprint("loses requests until step ", until), func() { h.lossy = until }},
		{6, "joins the LAN", func() { x.joinLAN(h) }},
		{1, "leaves the LAN", func() { h.lanUp.Store(false) }},
		{3, "rotates its key", h.rotate},
		{2, "restarts", h.reopen},
		{1, "sees the stolen host leave", x.leave},
		{1, "sees a plain revocation", func() { x.revoke(false) }},
		{1, "backs the relay up", x.saveRelay},
		{1, "restores the relay in place", func() {
			x.relay.Stop()
			x.relay.restoreFile(x.sim.pick(x.backups...).file)
			x.relay.Start()
		}},
	})
}

func (x *theftSim) sendFrom(h *simHost) {
	to := x.stolen
	if h == x.stolen {
		to = x.sim.pick(x.peers...)
	}
	x.clock.Advance(time.Millisecond)
	sent, err := h.Send(x.t.Context(), Draft{From: "builder", To: []string{"reviewer@" + to.Name()}, Kind: "task", Subject: "s"})
	if errors.Is(err, ErrNoPeer) { // checkPeer fails if a pause has ended the pairing
		return
	}
	testkit.NoError(x.t, err)
	if p := x.paused[h]; p != nil {
		p.queued = append(p.queued, sent.ID)
	}
}

func (x *theftSim) leave() {
	x.stolen.rotations = simRotations{} // a host that has left does not know which of its rotations the relay has
	d, err := x.stolen.Leave(x.t.Context(), true)
	x.logf("  %+v, %v", d, err)
}

// work lets h send and receive, and then checks the peers.
func (x *theftSim) work(h *simHost) {
	x.clock.Advance(3 * time.Second)
	x.logf("  %s ticks: %v", h.Name(), testkit.Must(h.Once(x.t.Context())))
	for _, peer := range x.peers {
		x.checkPeer(peer)
	}
}

func (x *theftSim) checkPeer(h *simHost) {
	t, name := x.t, x.stolen.Name()
	paired := slices.ContainsFunc(testkit.Must(h.Peers(t.Context())), func(p Peer) bool { return p.Name == name })
	before := x.paused[h]
	if before == nil && !h.hasPaused(name) {
		return
	}
	if before == nil {
		x.logf("    %s has paused %s", h.Name(), name)
		before = &pauseSnapshot{paired: paired}
		x.paused[h] = before
	}
	testkit.Equal(t, h.Name()+" has paused it", h.hasPaused(name), true)
	testkit.Equal(t, h.Name()+" is paired with it", paired, before.paired)
	testkit.Equal(t, "its mail that "+h.Name()+" offers", h.offeredFrom(name), 0)
	if h.inbox() < before.stored {
		t.Errorf("step %d: %s has lost its mail", x.steps, h.Name())
	}
	before.stored = h.inbox()
	for _, id := range before.queued {
		testkit.Equal(t, "copies at the thief of "+id, x.stolen.copiesOf(id), 0)
		testkit.Equal(t, "state of "+id, h.routeState(id), "queued")
	}
}

// checkEnd checks that no peer has missed the theft, and that a resume permanently releases all the mail.
func (x *theftSim) checkEnd() {
	t, name := x.t, x.stolen.Name()
	for _, h := range x.peers {
		if x.paused[h] == nil {
			testkit.Equal(t, "its mail at "+h.Name()+", which has not paused it", h.inbox(), 0)
			testkit.Equal(t, h.Name()+"'s peers", h.count("peers"), 1)
			continue
		}
		testkit.Must(h.Resume(t.Context(), name))
		h.lookUpPeers()
		testkit.Equal(t, h.Name()+" has paused it again", h.hasPaused(name), false)
		testkit.Equal(t, "its mail that "+h.Name()+" offers", h.offeredFrom(name), h.inbox())
	}
}
