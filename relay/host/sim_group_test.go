package host

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// TestSimulationOfGroups joins, removes and replaces a group's members, under the faults of
// TestSimulation and with its seeds. Removed machines keep running, and keep trying their links.
// No host may take one back, and in the end all members must agree and reach each other.
//
//test:slow gate
func TestSimulationOfGroups(t *testing.T) {
	var mu sync.Mutex
	outcomes := map[string]int{}
	t.Cleanup(func() {
		t.Logf("machines: %v", outcomes)
		if checked := outcomes["removed"] + outcomes["replaced"]; checked > 50 && outcomes["removal forgotten by all"] > checked/4 {
			t.Error("too many removals fall under an exception for the simulation to show anything")
		}
	})
	forEachSeed(t, func(s *sim) {
		g := newGroupSim(s)
		for range 12 {
			g.step()
		}
		g.heal()
		g.checkAgreement()
		g.checkMail()
		mu.Lock()
		defer mu.Unlock()
		for _, m := range g.machines[1:] {
			outcomes[g.outcome(m)]++
		}
	})
}

type groupSim struct {
	*sim
	home     *simMachine   // the introducer
	machines []*simMachine // including home
	byKey    map[wire.PublicKey]*simMachine
	link     wire.Link // the newest group link
	usesLeft int
}

type simMachine struct {
	*simHost
	simMemory
	link     wire.Link
	replaces *simMachine
	joined   bool   // JoinLink has succeeded
	ended    string // how the introducer removed it, or ""
	left     bool
	atRisk   bool // the introducer was restored from before it joined
	undo     func()

	questions []string // IDs of the introducer's messages to it
}

// simMemory is what a host has shown that it knows. A restore sets it back.
type simMemory struct {
	peers   map[*simMachine]bool
	dropped map[*simMachine]bool // ended machines that were its peers
	refused map[*simMachine]bool // by its own peers remove
}

func (m simMemory) clone() simMemory {
	return simMemory{maps.Clone(m.peers), maps.Clone(m.dropped), maps.Clone(m.refused)}
}

func (m *simMachine) String() string {
	return fmt.Sprint(m.Name(), "#", slices.Index(m.s.hosts, m.simHost))
}

func newGroupSim(s *sim) *groupSim {
	g := &groupSim{sim: s, byKey: map[wire.PublicKey]*simMachine{}}
	g.home = g.addMachine("home", wire.Link{})
	g.home.setURL()
	for range 3 {
		g.addMember()
	}
	g.round()
	return g
}

func (g *groupSim) addMachine(name string, link wire.Link) *simMachine {
	m := &simMachine{simHost: g.addHost(name), link: link}
	m.dropped, m.refused = map[*simMachine]bool{}, map[*simMachine]bool{}
	g.machines, g.byKey[m.Key()] = append(g.machines, m), m
	return m
}

// succeeded reports whether a command worked. Only the network, a busy relay or a refusal may make it fail.
func (g *groupSim) succeeded(what string, err error) bool {
	g.logf("  %s: %v", what, err)
	_, atRelay := errors.AsType[*relayError](err)
	expected := []error{nil, ErrRelayUnusable, ErrLinkRefused, ErrCannotNotify, client.ErrUnreachable}
	if !atRelay && !client.CauseOf(err).Busy && !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		g.t.Errorf("step %d: %s: %v", g.steps, what, err)
	}
	return err == nil
}

func (g *groupSim) newLink(o LinkOptions) (wire.Link, bool) {
	o.Life = wire.MaxLinkLife
	link, err := g.home.NewPairLink(g.t.Context(), o)
	g.observe(g.home)
	return link, g.succeeded(fmt.Sprintf("link for %d uses, replacing %q", o.GroupUses, o.Replace), err)
}

func (g *groupSim) addMember() {
	if g.usesLeft == 0 {
		link, ok := g.newLink(LinkOptions{GroupUses: 1 + g.rand.IntN(3)})
		if !ok {
			return
		}
		g.link, g.usesLeft = link, link.Host.Uses
	}
	g.usesLeft--
	g.join(g.addMachine(fmt.Sprint("m", len(g.machines)), g.link))
}

func (g *groupSim) join(m *simMachine) {
	if m == g.home || m.left {
		return
	}
	if m.RelayURL() == "" { // the link may have an earlier URL
		m.setURL()
	}
	_, err := m.JoinLink(g.t.Context(), m.link)
	m.joined = g.succeeded(m.String()+" joins", err) || m.joined
	g.observe(m)
}

func (g *groupSim) remove(m *simMachine) {
	if !g.home.peers[m] {
		return
	}
	if g.steps%3 == 0 { // later machines then join with the same link
		testkit.Must(g.home.RemoveKeepingLinks(g.t.Context(), m.Name()))
	} else {
		testkit.Must(g.home.Remove(g.t.Context(), m.Name()))
		g.usesLeft = 0
	}
	m.ended = "removed"
	g.observe(g.home)
}

func (g *groupSim) replace(m *simMachine) {
	hasSuccessor := slices.ContainsFunc(g.machines, func(other *simMachine) bool { return other.replaces == m })
	if hasSuccessor || !g.home.peers[m] {
		return
	}
	if link, ok := g.newLink(LinkOptions{Replace: m.Name()}); ok {
		next := g.addMachine(m.Name(), link)
		next.replaces, g.usesLeft = m, 0
		g.join(next)
	}
}

func (g *groupSim) leave(m *simMachine) {
	if g.home.peers[m] {
		g.retire(m)
	}
}

// runJobs has several machines join and leave at once, some before the introducer has replied.
// The lists that they cause make a member that is away count as silent.
func (g *groupSim) runJobs() {
	for range 3 {
		before := len(g.machines)
		if g.addMember(); len(g.machines) == before {
			return
		}
		job := g.machines[before]
		if g.rand.IntN(3) > 0 {
			g.tick(g.home)
		}
		g.retire(job)
		g.tick(g.home)
	}
}

func (g *groupSim) retire(m *simMachine) {
	_, err := m.Leave(g.t.Context(), true)
	testkit.NoError(g.t, err)
	m.left = true
}

func (g *groupSim) removeOnMember(m *simMachine) {
	if other := g.sim.pick(g.machines[1:]...); m != g.home && m.peers[other] {
		g.logf("  %s", other)
		testkit.Must(m.Remove(g.t.Context(), other.Name()))
		m.refused[other] = true
		g.observe(m)
	}
}

func (g *groupSim) save(m *simMachine) {
	if m != g.home && !m.joined {
		return
	}
	restore, memory := m.snapshot(), m.clone()
	m.undo = func() {
		restore()
		m.simMemory, m.rotations = memory.clone(), simRotations{}
		for _, other := range g.machines {
			other.atRisk = other.atRisk || m == g.home && !m.peers[other]
		}
	}
}

func (g *groupSim) event(m *simMachine) {
	until := g.steps + 1 + g.rand.IntN(4)
	g.runOneOf(m.String(), []simEvent{
		{4, "gets a question from the introducer", func() { g.ask(m) }},
		{5, "sees a new machine", g.addMember},
		{5, "repeats its join", func() { g.join(m) }},
		{4, "is removed", func() { g.remove(m) }},
		{4, "is replaced", func() { g.replace(m) }},
		{1, "leaves", func() { g.leave(m) }},
		{2, "sees CI jobs come and go", g.runJobs},
		{2, "removes a member itself", func() { g.removeOnMember(m) }},
		{5, "rotates its key", func() {
			testkit.Must(m.RotateKey(g.t.Context()))
			g.byKey[m.Key()] = m
		}},
		{3, fmt.Sprint("sleeps until step ", until), func() { m.asleep = until }},
		{2, fmt.Sprint("is offline until step ", until), func() { m.offline = until }},
		{3, fmt.Sprint("loses requests and responses, or is refused as busy, until step ", until), func() { m.lossy = until }},
		{12, "copies or restores host.db", func() {
			if m.undo == nil || g.rand.IntN(3) == 0 {
				g.save(m)
				return
			}
			g.logf("  restored")
			m.undo()
		}},
		{1, "backs the relay up", g.saveRelay},
		{2, "replaces the relay's store", g.replaceRelay},
	})
}

func (g *groupSim) step() {
	g.steps++
	for range 3 {
		g.clock.Advance(time.Second)
		if m := g.sim.pick(append([]*simMachine{g.home}, g.machines...)...); !m.left {
			g.event(m)
		}
		g.tick(g.sim.pick(g.home, g.sim.pick(g.machines...)))
	}
	g.clock.Advance(g.sim.pick(time.Minute, 20*time.Minute, 3*time.Hour, 12*time.Hour))
	if g.rand.IntN(2) == 0 {
		g.round()
	}
}

func (g *groupSim) round() {
	for _, i := range g.rand.Perm(len(g.machines)) {
		g.tick(g.machines[i])
	}
}

func (g *groupSim) tick(m *simMachine) {
	if g.steps < m.asleep || m.left {
		return
	}
	g.clock.Advance(3 * time.Second)
	if !g.serves(m.RelayURL()) {
		m.setURL()
	}
	testkit.Must(m.Once(g.t.Context()))
	g.observe(m)
}

// observe records a host's peers, and fails if it has taken back a machine that it had removed.
func (g *groupSim) observe(m *simMachine) {
	before, names := m.peers, []string{}
	m.peers = map[*simMachine]bool{}
	for _, p := range testkit.Must(m.Peers(g.t.Context())) {
		other := g.byKey[p.Key]
		m.peers[other], names = true, append(names, other.String())
		if m.dropped[other] || m.refused[other] {
			g.t.Errorf("step %d: %s has taken %s back", g.steps, m, other)
		}
		if m == g.home && other.replaces != nil && other.replaces.ended == "" {
			other.replaces.ended = "replaced"
		}
	}
	for other := range before {
		switch {
		case m.peers[other], m.refused[other], other.left, other == g.home:
		case other.ended != "":
			m.dropped[other] = true
		case !other.atRisk:
			g.t.Errorf("step %d: %s has lost %s, which was not removed", g.steps, m, other)
		}
	}
	if !maps.Equal(before, m.peers) {
		g.logf("    %s has %v", m, names)
	}
}

// heal ends every fault. The introducer's owner removes the machines that it still lists, but that
// have left or take themselves to be refused, as doctor advises.
func (g *groupSim) heal() {
	g.endFaults()
	for _, d := range []time.Duration{0, simDay, time.Hour, time.Hour} {
		g.clock.Advance(d)
		g.round()
		g.round()
		for _, m := range g.members() {
			if !m.joined { // the response to its request was lost
				g.join(m)
			}
			if m.left || m.atRisk && !m.peers[g.home] {
				g.remove(m)
			}
		}
	}
}

func (g *groupSim) members() []*simMachine {
	return slices.DeleteFunc(slices.Clone(g.machines), func(m *simMachine) bool { return !g.home.peers[m] })
}

func (g *groupSim) checkAgreement() {
	g.checkWaits()
	hosts := append(g.members(), g.home)
	for _, m := range hosts {
		var want []*testHost
		for _, other := range hosts {
			if other != m && !m.refused[other] {
				want = append(want, other.testHost)
			}
		}
		m.wantPeers(want...)
		d := Doctor(g.t.Context(), m.opts)
		if len(checksOf(d, LevelFail, "group"))+len(checksOf(d, LevelWarn, "group")) > 0 {
			g.t.Errorf("%s reports a problem with the group on a healed network:\n%s", m, d)
		}
	}
}

// ask sends m a question to which it never replies.
func (g *groupSim) ask(m *simMachine) {
	if m == g.home || !g.home.peers[m] {
		return
	}
	d := Draft{To: []string{"reviewer@" + m.Name()}, Subject: "question", NeedsReply: true}
	m.questions = append(m.questions, testkit.Must(g.home.Agent("builder").Send(g.t.Context(), d)).ID)
}

// checkWaits fails unless a wait for a reply ends exactly if the machine that was asked is gone.
func (g *groupSim) checkWaits() {
	for _, m := range g.machines {
		for _, id := range m.questions {
			err := g.home.db.Read(g.t.Context(), func(t *hostdb.Tx) error { return g.home.checkAwaited(t, id) })
			if errors.Is(err, ErrNoMessage) || errors.Is(err, ErrUndelivered) { // a restore has lost it, or it has expired
				continue
			}
			pairedAgain := g.home.peers[m] && m.ended != ""
			if ends := errors.Is(err, ErrUnanswerable); ends == g.home.peers[m] && !pairedAgain {
				g.t.Errorf("the wait for %s's answer to %s: got %v, and it is a peer: %t", m, id, err, g.home.peers[m])
			}
		}
	}
}

// checkMail has every machine write to all its peers, while the introducer is off. A member must
// get the mail of exactly those that are its peers too.
func (g *groupSim) checkMail() {
	g.home.asleep = g.steps + 1
	sent := map[*simMachine]string{}
	for _, m := range g.machines[1:] {
		if !m.left && len(m.peers) > 0 {
			d := Draft{To: []string{"*"}, Subject: "s", KnownHostsOnly: !slices.Contains(g.members(), m)} // its join may still be pending
			sent[m] = testkit.Must(m.Send(m.w.t.Context(), d)).ID
		}
	}
	g.round()
	g.round()
	for _, to := range g.members() {
		for from, id := range sent {
			arrived := to.testHost.queryValue[bool]("SELECT count(*) > 0 FROM messages WHERE id = ? AND origin <> ''", id)
			testkit.Equal(g.t, fmt.Sprintf("mail from %s reached %s", from, to), arrived, from.peers[to] && to.peers[from])
		}
	}
}

// outcome returns a machine's final state. If it is a member although it was removed, every host
// that knew of that has been restored or removed, or observe would have failed.
func (g *groupSim) outcome(m *simMachine) string {
	switch {
	case m.left:
		return "left"
	case g.home.peers[m] && m.ended != "":
		return "removal forgotten by all"
	case g.home.peers[m]:
		return "member"
	case m.ended != "":
		return m.ended
	case m.atRisk:
		return "unknown to a restored introducer"
	}
	return "never admitted"
}
