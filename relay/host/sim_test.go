package host

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestSimulation runs a real relay and three real hosts through random weeks of
// faults and false reports of thefts, then heals the network. Every message must have
// arrived exactly once, in order, and be confirmed, apart from the exceptions in sim_check_test.go.
//
//test:slow gate
func TestSimulation(t *testing.T) { forEachSeed(t, mailSimulation(t, simSteps)) }

// mailSimulation returns the function that runs one seed. When t ends, it checks the seeds' totals.
func mailSimulation(t *testing.T, steps int) func(*sim) {
	var mu sync.Mutex
	sent, replacements, ordered, pauses, outcomes := 0, 0, 0, 0, map[string]int{}
	t.Cleanup(func() {
		t.Logf("%d messages, %d of them replacements, %d checked for their order, %d checks of pauses: %v", sent, replacements, ordered, pauses, outcomes)
		if tooFew := outcomes["confirmed"] < sent*2/3 || ordered < sent/2 || pauses == 0; sent > 500 && tooFew {
			t.Error("too many messages fall under an exception for the simulation to show anything")
		}
	})
	return func(s *sim) {
		s.addPairedHosts()
		s.ageHosts()
		for range steps {
			s.step()
		}
		s.heal()
		s.checkHosts()
		mu.Lock()
		defer mu.Unlock()
		ordered += s.ordered
		pauses += s.pauses
		for _, m := range s.mail {
			sent++
			outcomes[s.outcome(m)]++
			if m.replaces != nil {
				replacements++
			}
		}
	}
}

// forEachSeed runs a simulation without daemons for each seed.
func forEachSeed(t *testing.T, run func(*sim)) {
	runSeeds(t, 8, func(t *testing.T, seed uint64) {
		s := newSim(t, seed)
		defer s.explainFailure()
		run(s)
	})
}

// runSeeds runs a subtest for each seed. MBX_SIM_SEEDS overrides their number, and MBX_SIM_SEED
// runs a single one.
func runSeeds(t *testing.T, seeds int, run func(t *testing.T, seed uint64)) {
	if testing.Short() {
		seeds = 1
	}
	first, last := 1, testkit.Must(strconv.Atoi(cmp.Or(os.Getenv("MBX_SIM_SEEDS"), strconv.Itoa(seeds))))
	if one := os.Getenv("MBX_SIM_SEED"); one != "" {
		first = testkit.Must(strconv.Atoi(one))
		last = first
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { run(t, uint64(seed)) })
	}
}

func (s *sim) explainFailure() {
	if s.t.Failed() {
		s.t.Logf("repeat with MBX_SIM_SEED=%d; events:\n%s", s.seed, strings.Join(s.events, "\n"))
	}
}

const (
	simDay   = 24 * time.Hour
	simSteps = 40
)

type sim struct {
	*world
	seed   uint64
	rand   *rand.Rand
	hosts  []*simHost
	mail   []*simMail
	events []string
	steps  int

	liar   *rand.Rand // decides on the relay's false reports of thefts
	lies   []*simLie
	pauses int // how often a check has found a peer paused

	network *simNetwork // nil unless the hosts run daemons

	streams       int // the streamed polls that have reached the relay
	ordered       int // the arrivals whose order was checked
	quotaEnds     int // the step at which a lowered quota is raised again
	lanWeight     int // how often hosts join the LAN
	restartWeight int // how often their daemons restart

	url       string // where the relay is now
	former    string // its URL before a move, while that still works
	announced bool   // its store has the announcement of that move
	backups   []simBackup
}

// simBackup is a backup of the relay, and a plain copy from the same time.
type simBackup struct {
	file     string
	copyBack func()
}

type simHost struct {
	*testHost
	s      *sim
	daemon *simDaemon // while one runs; testHost then has the role of a command

	// Each fault lasts until the step that it names.
	asleep, offline, lossy, capped int
	gatewayDown                    int // a proxy sends its error pages
	maxBody                        int
	losses                         *rand.Rand

	received map[string]int64 // message ID to its row number in host.db
	saved    *simCopy
	restores int

	rotations simRotations

	overrides bool // it takes the relay's URL from a variable, so it cannot finish a move alone
}

// simCopy is a copy of host.db, with what the host had received and sent by then.
type simCopy struct {
	restore  func()
	received map[string]int64
	mail     int
}

func newSim(t *testing.T, seed uint64) *sim { return newSimIn(newWorld(t), seed) }

func newSimIn(w *world, seed uint64) *sim {
	s := &sim{world: w, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), liar: rand.New(rand.NewPCG(seed, 99)), url: simURLs[0]}
	s.relay.Stop()
	s.relay.Limits.RetentionDays = s.pick(int64(14), 60)
	s.lanWeight = s.pick(1, 8)
	s.relay.SeqNow = nil // number items as in production, not 1, 2, 3
	s.relay.Start()
	return s
}

func (s *sim) addHost(name string) *simHost {
	h := &simHost{testHost: s.host(name), s: s, losses: rand.New(rand.NewPCG(s.seed, uint64(len(s.hosts)+1))), received: map[string]int64{}}
	h.opts.RelayURL, h.opts.Transport, h.overrides = "", h, len(s.hosts) == 0
	h.reopen()
	h.lanUp.Store(false)
	h.watchLAN = s.checkLANRequest
	s.hosts = append(s.hosts, h)
	if s.noSockets {
		h.addr = fmt.Sprint("127.0.0.1:", len(s.hosts))
	}
	return h
}

func (s *sim) addPairedHosts() {
	for i, name := range []string{"ann", "bob", "cat"} {
		h := s.addHost(name)
		for _, other := range s.hosts[:i] {
			pair(h.testHost, other.testHost, true)
		}
	}
}

func (s *sim) pick[T any](from ...T) T { return from[s.rand.IntN(len(from))] }

func (s *sim) logf(format string, args ...any) {
	s.events = append(s.events, fmt.Sprintf("%2d %11s ", s.steps, s.clock.Now().Sub(t0).Round(time.Second))+fmt.Sprintf(format, args...))
}

// linkFaultsEnd returns the step from which the host's way to the relay works again.
func (h *simHost) linkFaultsEnd() int { return max(h.offline, h.gatewayDown, h.lossy, h.capped) }

// RoundTrip is the network between a host and the relay.
func (h *simHost) RoundTrip(in *http.Request) (*http.Response, error) {
	return h.callRelay(in, func() {})
}

// callRelay calls travel before the request arrives, and again before the response does.
func (h *simHost) callRelay(in *http.Request, travel func()) (*http.Response, error) {
	s, out := h.s, httptest.NewRecorder()
	lost := func() bool { return s.steps < h.lossy && h.losses.IntN(6) == 0 }
	over := func(n int) bool { return s.steps < h.capped && n > h.maxBody }
	pushed := s.checkPush(in)
	isCut := func() bool { return s.steps < h.offline || in.Context().Err() != nil }
	travel()
	switch {
	case isCut(), !s.resolves(in.URL.Host), lost():
		return nil, errors.New("no route to host")
	case s.steps < h.lossy && h.losses.IntN(8) == 0:
		out.Header().Set("Retry-After", "3")
		out.WriteHeader(http.StatusServiceUnavailable)
		testkit.Must(out.WriteString(`{"error":"the relay is overloaded","code":"BUSY"}`))
	case s.steps < h.lossy && h.losses.IntN(8) == 0, s.steps < h.gatewayDown:
		errorPages[h.losses.IntN(len(errorPages))].write(out)
	case over(int(in.ContentLength)):
		out.WriteHeader(http.StatusRequestEntityTooLarge)
	case in.URL.Query().Has("stream"):
		s.streams++ // first, because the response may begin at any time
		res := relaytest.ServeInMemory(s.relay.handler, s.proxyRequest(in.URL.Host, asServed(in)))
		res.Body = &simBody{ReadCloser: res.Body, arrives: func(size int) bool {
			travel()
			return !isCut() && !lost() && !over(size)
		}}
		return res, nil
	default:
		s.relay.handler.ServeHTTP(out, s.proxyRequest(in.URL.Host, asServed(in)))
		travel()
		h.addLies(in, out)
		responseLost := isCut() || lost() || over(out.Body.Len())
		s.recordResults(pushed, out, responseLost)
		h.checkRotation(in, out, responseLost)
		if responseLost {
			return nil, errors.New("connection reset")
		}
	}
	return out.Result(), nil
}

// asServed returns a client's request as a server receives it.
func asServed(in *http.Request) *http.Request {
	served := httptest.NewRequestWithContext(in.Context(), in.Method, in.URL.RequestURI(), in.Body)
	served.Header, served.ContentLength, served.RemoteAddr = in.Header, in.ContentLength, deadAddr
	return served
}

// step runs a few events with ticks between them, followed by a quiet period.
func (s *sim) step() {
	s.steps++
	s.raiseQuota()
	s.lieAboutThefts()
	for range 4 {
		s.event(s.pick(s.hosts...))
		s.tick(s.pick(s.hosts...))
	}
	s.skip(s.pick(time.Minute, 20*time.Minute, 3*time.Hour, 12*time.Hour, simDay))
	if s.rand.IntN(50) == 0 {
		s.logf("all hosts sleep for 23 days")
		s.skip(23 * simDay)
		for _, h := range s.hosts {
			h.asleep = max(h.asleep, s.steps+1)
		}
	}
	s.round()
	if s.steps%3 == 0 {
		s.resendExpired()
	}
}

// skip moves the clock as if every machine were suspended for d.
func (s *sim) skip(d time.Duration) {
	if s.network != nil {
		s.runDaemons(0, fastNetwork)
	}
	s.clock.Advance(d)
}

func (s *sim) round() {
	_, err := s.relay.Relay.Sweep(s.t.Context())
	if _, held := errors.AsType[*relay.HeldSweepError](err); held { // after long downtime; the operator confirms the clock
		_, err = s.relay.Relay.SweepConfirmed(s.t.Context())
	}
	testkit.NoError(s.t, err)
	if s.network != nil {
		s.runDaemons(s.network.round, fastNetwork)
		return
	}
	for _, i := range s.rand.Perm(len(s.hosts)) {
		s.tick(s.hosts[i])
	}
}

// tick lets h work. Daemons all work at once, and may be in mid-request at the next event.
func (s *sim) tick(h *simHost) {
	if s.network != nil {
		s.runDaemons(s.pick(simInstant, time.Second, 3*time.Second), slowNetwork)
		return
	}
	if s.steps < h.asleep {
		return
	}
	s.clock.Advance(3 * time.Second)
	s.beforeWork(h)
	if h.relay.isFresh(h.relay.sessions.current()) { // a daemon would push before it checks the relay again
		s.logf("  %s pushes: %v", h.Name(), h.tickAsDaemon())
	}
	r := testkit.Must(h.Once(s.t.Context()))
	if r != (Report{Relay: RelayReport{State: hostdb.RelayOK}}) {
		s.logf("  %s ticks: %v", h.Name(), r)
	}
	s.checkArrivals()
	s.checkAfterWork(h)
}

func (s *sim) beforeWork(h *simHost) {
	if !s.serves(h.RelayURL()) {
		h.setURL()
	}
	s.excuseLargeMail(h)
	s.excuseStuckReceipts(h)
}

func (s *sim) checkAfterWork(h *simHost) {
	s.checkVerdicts(h)
	s.checkNotHeldUp(h)
	s.checkNoClone(h)
	s.checkNoLongPause(h)
	s.checkPauses(h)
}

func (s *sim) event(h *simHost) {
	until := s.steps + 1 + s.rand.IntN(s.pick(2, 4, 14))
	s.runOneOf(h.Name(), []simEvent{
		{36, "sends", func() { s.send(h) }},
		{8, "acks and prunes", func() { s.ackAndPrune(h) }},
		{4, fmt.Sprint("sleeps until step ", until), func() { h.asleep = max(h.asleep, until); h.lanUp.Store(false) }},
		{3, fmt.Sprint("is offline until step ", until), func() { h.offline = until }},
		{2, fmt.Sprint("gets a proxy's error pages until step ", until), func() { h.gatewayDown = until }},
		{3, fmt.Sprint("loses requests and responses, or is refused as busy, until step ", until), func() { h.lossy = until }},
		{3, fmt.Sprint("has a size cap until step ", until), func() { h.capped, h.maxBody = until, s.pick(12_000, 40_000) }},
		{3, fmt.Sprint("lowers the relay's quota until step ", until), func() { s.lowerQuota(until) }},
		{s.lanWeight, "joins the LAN", func() { s.joinLAN(h) }},
		{3, "leaves the LAN", func() { h.lanUp.Store(false) }},
		{4, "rotates its key", func() { h.rotateTimes(s.pick(1, 1, 1, 3)) }},
		{4, "copies host.db", h.save},
		{1, "restores host.db", h.restore},
		{3, "backs the relay up", s.saveRelay},
		{3, "replaces the relay's store", s.replaceRelay},
		{4, "announces a move", func() { s.announceMove(h) }},
		{2, "announces a move to a faulty proxy", func() { s.announceFaultyMove(h) }},
		{1, "closes the relay's former URL", func() { s.former = "" }},
		{1, "is given the relay's URL", h.setURL},
		{1, "has its mail discarded", func() { s.discardMail(h) }},
		{1, "cancels its outbox", func() { s.cancelMail(h) }},
		{s.restartWeight, "restarts its daemon", h.stopDaemon},
	})
}

type simEvent struct {
	weight int
	name   string
	do     func()
}

func (s *sim) runOneOf(host string, events []simEvent) {
	var lots []int
	for i, e := range events {
		lots = append(lots, slices.Repeat([]int{i}, e.weight)...)
	}
	e := events[s.pick(lots...)]
	s.logf("%s %s", host, e.name)
	e.do()
}

// joinLAN makes h reachable. Some of its peers notice, as their daemons' probes would.
func (s *sim) joinLAN(h *simHost) {
	h.lanUp.Store(s.steps >= h.asleep)
	for _, other := range s.hosts {
		if s.steps >= other.asleep && s.rand.IntN(3) > 0 {
			other.probePeers()
		}
	}
}

func (h *simHost) probePeers() {
	if h.s.network == nil {
		testkit.NoError(h.s.t, h.lan.probePeers(h.s.t.Context()))
	} else if h.daemon != nil {
		h.daemon.start(h.daemon.lan.probePeers)
	}
}

func (s *sim) send(from *simHost) {
	to := s.hosts[(slices.Index(s.hosts, from)+1+s.rand.IntN(2))%3]
	for range s.pick(1, 1, 1, 3) {
		s.clock.Advance(time.Millisecond) // IDs for different peers then sort the same way in every run
		m := &simMail{from: from, to: to, at: s.clock.Now(), body: strings.Repeat("x", s.pick(10, 10, 2000, 8000))}
		m.id = testkit.Must(from.Send(s.t.Context(), Draft{From: "builder", To: []string{"reviewer@" + to.Name()}, Subject: "s", Body: m.body})).ID
		s.mail = append(s.mail, m)
		s.logf("  %s", m)
	}
}

func (s *sim) ackAndPrune(h *simHost) {
	ctx := s.t.Context()
	worker := h.Agent("reviewer")
	for _, m := range testkit.Must(h.Inbox(ctx, "reviewer", "", false, 1000)) {
		claimed := testkit.Must(worker.Inbox(ctx, InboxQuery{Limit: 1, Lease: time.Hour}))
		testkit.EqualSlices(s.t, "claimed", messageIDs(claimed), []string{m.ID})
		testkit.Equal(s.t, "the ack changed it", testkit.Must(worker.Ack(ctx, m.ID, "", "")).Changed, true)
	}
	s.clock.Advance(time.Second)
	s.checkVerdicts(h)
	testkit.Must(h.pruneMail(ctx, PruneOptions{}))
}

func (h *simHost) save() {
	h.stopDaemon()
	h.saved = &simCopy{h.snapshot(), maps.Clone(h.received), len(h.s.mail)}
}

// restore keeps keys.json: a host that loses its newest key has to pair again.
func (h *simHost) restore() {
	if h.saved == nil {
		return
	}
	h.stopDaemon()
	h.saved.restore()
	h.restores++
	h.rotations = simRotations{}
	for i, m := range h.s.mail {
		if m.from == h {
			m.relayed = h.sentState(m.id) != ""
			m.noticeLost = m.discarded
			m.senderRestored, m.forgotten = h.s.clock.Now(), m.forgotten || i >= h.saved.mail
		}
		m.mayBeLate = m.mayBeLate || m.to == h && m.wasPushed() // it may have been in quarantine
		m.erased = m.erased || m.to == h && h.received[m.id] != 0 && h.saved.received[m.id] == 0
	}
	h.received = maps.Clone(h.saved.received)
}

func (s *sim) saveRelay() {
	b := simBackup{filepath.Join(s.t.TempDir(), "backup.db"), s.relay.snapshot()}
	s.relay.backup(b.file)
	s.backups = append(s.backups, b)
}

func (s *sim) replaceRelay() {
	for _, m := range s.mail {
		m.noticeLost = m.discarded
		m.mayBeLate = m.mayBeLate || m.wasPushed()
	}
	r, how := s.relay, "empty"
	if len(s.backups) > 0 {
		how = s.pick("restored in place", "restored on a new volume", "copied back with its epoch", "empty")
	}
	switch how {
	case "empty":
		r.wipe()
	case "copied back with its epoch":
		s.pick(s.backups...).copyBack()
	default:
		r.Stop()
		if how == "restored on a new volume" {
			r.Dir = s.t.TempDir()
		}
		r.restoreFile(s.pick(s.backups...).file)
		r.Start()
	}
	s.url, s.announced = s.pick(append([]string{s.url, s.url}, simURLs...)...), false
	s.logf("  %s, at %s", how, s.url)
}

// heal ends every fault and leaves the hosts only the relay, for three days.
func (s *sim) heal() {
	s.endFaults()
	for _, d := range []time.Duration{0, time.Minute, time.Hour, simDay, simDay, simDay, time.Hour} {
		s.skip(d)
		s.round()
		s.resumeFalselyPaused(math.MaxInt)
		s.repeatCancellations()
		s.round()
		s.steps++
	}
}

func (s *sim) endFaults() {
	s.logf("the network heals")
	s.steps++
	s.quotaEnds = min(s.quotaEnds, s.steps)
	s.raiseQuota()
	for _, h := range s.hosts {
		for _, until := range []*int{&h.asleep, &h.offline, &h.gatewayDown, &h.lossy, &h.capped} {
			*until = min(*until, s.steps)
		}
		h.lanUp.Store(false)
	}
}
