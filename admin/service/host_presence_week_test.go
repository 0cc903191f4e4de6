package service_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A week of sleeping laptops, restarts, restores and failovers raises no false alert, and each real outage of a
// watched host raises one. With -short, the same events fill about six hours. MBX_SIM_SEEDS sets the number of seeds,
// and MBX_SIM_SEED runs a single one.
func TestWeekOfPresence(t *testing.T) {
	length := 7 * oneDay
	if testing.Short() {
		length = 6 * time.Hour
	}
	runWeeks(t, length, func(t *testing.T, w *week) { w.fleet = newFleet(t, "") })
}

// Replicas take much longer, so they get a whole week only if a seed variable is set.
//
//test:slow
func TestWeekOfPresenceOnReplicas(t *testing.T) {
	length := 6 * time.Hour
	if cmp.Or(os.Getenv("MBX_SIM_SEEDS"), os.Getenv("MBX_SIM_SEED")) != "" && !testing.Short() {
		length = 7 * oneDay
	}
	runWeeks(t, length, func(t *testing.T, w *week) {
		w.primary = postgrestest.Start(t)
		_, url, err := w.primary.OwnedDatabase(t.Context())
		testkit.NoError(t, err)
		w.forwarder = w.primary.Forward(t)
		w.fleet = newFleet(t, w.forwarder.Via(url))
	})
}

func runWeeks(t *testing.T, length time.Duration, start func(*testing.T, *week)) {
	t.Parallel()
	first, last := 1, testkit.Must(strconv.Atoi(cmp.Or(os.Getenv("MBX_SIM_SEEDS"), "1")))
	if one := os.Getenv("MBX_SIM_SEED"); one != "" {
		first = testkit.Must(strconv.Atoi(one))
		last = first
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			w := &week{random: rand.New(rand.NewPCG(uint64(seed), 0)), length: length, reported: reportedHosts{hosts: map[*actor]bool{}}}
			start(t, w)
			defer func() {
				if t.Failed() {
					t.Logf("repeat with MBX_SIM_SEED=%d; the last events:\n%s", seed, strings.Join(w.events[max(0, len(w.events)-30):], "\n"))
				}
			}()
			w.play()
		})
	}
}

const (
	// shownOfflineWithin allows for five minutes, then a dead replica's entry, and five minutes after its adoption.
	shownOfflineWithin = 14 * time.Minute
	// alertSlack is the time that an alert may take beyond a mark's.
	alertSlack = 5 * time.Minute
	// longestHold is how long the resolution of an alert that keeps returning may wait.
	longestHold = time.Hour + alertSlack
)

// actor is a host with habits, and what the test knows of it.
type actor struct {
	*machine
	after        time.Duration // of its mark
	awake, sleep time.Duration // the longest of each; zero for a server
	left         time.Duration // until it starts or stops; a server's outage
	changedAt    time.Time     // when it last started or stopped
	pulledAt     time.Time
	retryAt      time.Time // its backoff after an outage
	rotatedAt    time.Time
	// recordedAt is the first heartbeat after its start, or after the store last went back in time. Only from then
	// can every process know that it runs. It is zero until then.
	recordedAt time.Time
}

func (a *actor) isServer() bool { return a.sleep == 0 }

// reportedHosts models the alert for watched hosts, as the store has recorded it.
type reportedHosts struct {
	open  bool
	at    time.Time // of the last alert
	hosts map[*actor]bool
}

func (r reportedHosts) clone() reportedHosts { return reportedHosts{r.open, r.at, maps.Clone(r.hosts)} }

type week struct {
	*fleet
	random    *rand.Rand
	length    time.Duration
	primary   *postgrestest.Server
	forwarder *postgrestest.Forwarder

	actors      []*actor
	began       time.Time
	disturbedAt time.Time // when the relay last had an event
	reported    reportedHosts
	backup      string
	inBackup    reportedHosts
	events      []string

	ticks, alerts, reminders, resolutions, counts int
}

func (w *week) since(at time.Time) time.Duration { return w.clock.Now().Sub(at) }

// calmSince returns how much of the time since at has followed the relay's last event.
func (w *week) calmSince(at time.Time) time.Duration { return min(w.since(at), w.since(w.disturbedAt)) }

func (w *week) upTo(d time.Duration) time.Duration {
	return time.Duration(1+w.random.Int64N(int64(d/time.Second))) * time.Second
}

func (w *week) note(format string, args ...any) {
	w.events = append(w.events, fmt.Sprint(w.since(w.began), " ")+fmt.Sprintf(format, args...))
}

func (w *week) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("after %s: %s", w.since(w.began), fmt.Sprintf(format, args...))
}

func (w *week) anyNode() *rig { return w.nodes[w.random.IntN(len(w.nodes))] }

func (w *week) play() {
	w.began, w.disturbedAt = w.clock.Now(), w.clock.Now()
	night := (w.length / 14).Truncate(time.Minute)
	for i, a := range []*actor{
		{after: 10 * time.Minute}, {after: 10 * time.Minute}, {after: 20 * time.Minute},
		{awake: night, sleep: night}, {awake: night, sleep: night, after: night + alertSlack}, {awake: 20 * time.Minute, sleep: 20 * time.Minute, after: 25 * time.Minute},
		{awake: time.Second, sleep: time.Hour}, {awake: time.Second, sleep: 15 * time.Minute, after: 40 * time.Minute}, // cron
	} {
		a.machine, a.changedAt = w.enrol(fmt.Sprint("host-", i)), w.began
		w.watch(a.machine, a.after)
		w.actors = append(w.actors, a)
	}
	w.pass(10 * time.Minute)
	w.takeBackup()
	events := w.listEvents()
	pause := w.length / time.Duration(len(events))
	for i, e := range events {
		w.note("%s", e.name)
		e.do()
		if w.random.IntN(3) == 0 { // the next event finds the relay unsettled
			w.pass(w.upTo(6 * time.Minute))
		} else {
			w.pass(max(20*time.Minute, time.Duration(i+1)*pause-w.since(w.began)))
		}
	}
	w.pass(w.length - w.since(w.began))
	isDown := func(a *actor) bool { return a.isServer() && !a.running }
	for slices.ContainsFunc(w.actors, isDown) || w.reported.open {
		w.tick()
	}
	w.t.Logf("%d heartbeats, %d events, %d alerts, %d reminders, %d resolutions, %d counts", w.ticks, len(events), w.alerts, w.reminders, w.resolutions, w.counts)
	if min(w.alerts, w.resolutions, w.counts) == 0 {
		w.fail("the week lacks an alert, a resolution or a count")
	}
}

type weekEvent struct {
	name string
	do   func()
}

// listEvents returns each event at least once, in a random order.
func (w *week) listEvents() (list []weekEvent) {
	for range max(1, w.length/(2*oneDay)) {
		list = append(list, []weekEvent{
			{"restart", func() { w.interrupt(false, w.upTo(time.Minute)) }},
			{"crash", func() { w.interrupt(true, w.upTo(3*time.Minute)) }},
			{"long outage", func() { w.interrupt(w.random.IntN(2) == 0, 15*time.Minute+w.upTo(w.length/50)) }},
			{"backup", w.takeBackup},
			{"restore over the store", func() { w.goBack(false) }},
			{"restore after a lost volume", func() { w.goBack(true) }},
			{"rotation", w.rotateKeys},
			{"a server stops", func() { w.stopServers(1, 30*time.Minute+w.upTo(time.Hour)) }},
			{"two servers stop", func() { w.stopServers(2, 30*time.Minute+w.upTo(time.Hour)) }},
			{"a server reboots", func() { w.stopServers(1, w.upTo(8*time.Minute)) }},
			{"a server stops in calm", func() { w.stopServers(1, time.Hour); w.pass(45 * time.Minute) }},
		}...)
		if w.url == "" {
			list = append(list, weekEvent{"full disk", w.fillDisk})
		} else {
			list = append(list, weekEvent{"the leader dies", w.killLeader}, weekEvent{"rolling restart", w.replaceReplicas})
		}
	}
	if w.length > 2*oneDay {
		list = append(list, weekEvent{"a server stops for a day", w.stopForADay})
	}
	w.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	if w.url != "" { // a restore moves the store to a server without a standby
		first := slices.IndexFunc(list, func(e weekEvent) bool { return strings.HasPrefix(e.name, "restore") })
		list = slices.Insert(list, w.random.IntN(first+1), weekEvent{"failover", w.failOver})
	}
	return list
}

// resume starts the relay after a pause. Hosts take up to three minutes to notice.
func (w *week) resume(pause time.Duration) {
	w.clock.Advance(pause)
	for _, a := range w.actors {
		a.retryAt = w.clock.Now().Add(w.upTo(3 * time.Minute))
		if !a.running {
			a.left -= pause
			w.switchIfDue(a)
		}
	}
	w.start()
	w.disturbedAt = w.clock.Now()
	w.check()
	w.checkAlerts()
}

func (w *week) interrupt(crash bool, pause time.Duration) {
	w.stop(crash)
	w.resume(pause)
}

func (w *week) takeBackup() { w.backup, w.inBackup = w.backUp(), w.reported.clone() }

func (w *week) goBack(volumeLost bool) {
	w.restore(w.backup, volumeLost)
	if volumeLost {
		w.forgetSince(w.inBackup)
	}
	w.resume(w.upTo(20 * time.Minute))
}

// forgetSince notes that the store has lost its recent rows and alerts.
func (w *week) forgetSince(earlier reportedHosts) {
	w.reported = earlier.clone()
	for _, a := range w.actors {
		a.recordedAt = time.Time{}
	}
}

func (w *week) rotateKeys() {
	for _, a := range w.actors {
		if a.running && w.random.IntN(2) == 0 {
			w.note("%s rotates", a.Name)
			w.anyNode().rotateHost(a.machine)
			a.rotatedAt = w.clock.Now()
		}
	}
}

func (w *week) stopServers(n int, d time.Duration) {
	isUp := func(a *actor) bool { return a.isServer() && a.running }
	isReconnecting := func(a *actor) bool { return a.running && a.pulledAt.Before(a.retryAt) }
	for !slices.ContainsFunc(w.actors, isUp) || slices.ContainsFunc(w.actors, isReconnecting) {
		w.tick()
	}
	for _, i := range w.random.Perm(len(w.actors)) {
		if a := w.actors[i]; n > 0 && isUp(a) {
			w.setRunning(a, false)
			a.left, n = d, n-1
		}
	}
}

func (w *week) stopForADay() {
	w.stopServers(1, 26*time.Hour)
	w.pass(25 * time.Hour)
	if w.reminders != 1 {
		w.fail("got %d reminders; want 1", w.reminders)
	}
}

func (w *week) fillDisk() {
	w.full.Store(true)
	for range w.upTo(w.length/24) / relay.HeartbeatInterval {
		w.disturbedAt = w.clock.Now()
		w.tick()
	}
	w.full.Store(false)
	w.tick() // as in any crash, what no heartbeat has stored would be lost
}

func (w *week) killLeader() {
	w.endNode(0, true)
	w.disturbedAt = w.clock.Now()
	w.tick()
	w.elect()
	w.pass(w.upTo(5 * time.Minute))
	w.addNode()
	w.disturbedAt = w.clock.Now()
}

// replaceReplicas leaves two or three.
func (w *week) replaceReplicas() {
	for range len(w.nodes) {
		w.addNode()
		w.endNode(0, false)
		w.elect()
		w.disturbedAt = w.clock.Now()
		w.pass(w.upTo(2 * time.Minute))
	}
	if len(w.nodes) == 2 {
		w.addNode()
	}
}

// failOver promotes a standby that lacks the last minutes, under running replicas.
func (w *week) failOver() {
	standby := w.primary.StartStandby(w.t)
	standby.Lag(w.t)
	before, epoch := w.reported.clone(), testkit.Must(store.View(w.t.Context(), w.leader().Store, store.Reader.Info)).Epoch
	w.pass(time.Minute + w.upTo(15*time.Minute))
	standby.Promote(w.t)
	w.forwarder.Switch(standby.Server)
	for _, r := range w.nodes {
		testkit.WaitUntil(w.t, "the replica has a new epoch", func() bool {
			errBeat := r.Relay.WriteHeartbeat(w.t.Context())
			s, err := r.Status(w.t.Context())
			return cmp.Or(errBeat, err) == nil && s.Epoch != epoch && s.Ready
		})
	}
	w.forgetSince(before)
	w.disturbedAt = w.clock.Now()
}

func (w *week) pass(d time.Duration) {
	for range d / relay.HeartbeatInterval {
		w.tick()
	}
}

func (w *week) setRunning(a *actor, running bool) {
	a.running, a.changedAt, a.recordedAt = running, w.clock.Now(), time.Time{}
	if a.isServer() {
		w.note("%s runs: %t", a.Name, running)
	}
}

func (w *week) switchIfDue(a *actor) {
	switch {
	case a.left > 0:
	case !a.running:
		w.setRunning(a, true)
		a.left = w.upTo(max(a.awake, time.Second))
	case !a.isServer():
		w.setRunning(a, false)
		a.left = w.upTo(a.sleep)
	}
}

// tick lets each running host poll a random process, and then checks the relay. A host may skip a tick.
func (w *week) tick() {
	w.ticks++
	for _, a := range w.actors {
		isDue := a.recordedAt.IsZero() || w.since(a.pulledAt) > 30*time.Second || w.random.IntN(2) == 0
		if a.running && isDue && w.since(a.retryAt) >= 0 {
			w.anyNode().pullAs(a.machine)
			a.pulledAt = w.clock.Now()
			a.recordedAt = cmp.Or(a.recordedAt, a.pulledAt.Add(relay.HeartbeatInterval))
		}
	}
	w.beat()
	w.checkAlerts()
	w.checkDeadlines()
	if w.since(w.disturbedAt) < 15*time.Minute || w.ticks%8 == 0 {
		w.checkList(w.anyNode())
	}
	for _, a := range w.actors {
		if !a.running || !a.pulledAt.Before(a.retryAt) { // it stays awake until it has reconnected
			a.left -= relay.HeartbeatInterval
			w.switchIfDue(a)
		}
	}
}

// checkAlerts requires that each alert is correct, and either reports a further outage or is a daily reminder.
func (w *week) checkAlerts() {
	for _, sent := range w.takeAlerts(alert.KindHostAway) {
		w.note("%s: %s", sent.Kind, sent.Text)
		if sent.Kind != alert.KindHostAway {
			w.checkResolution(sent)
			continue
		}
		named, isNews := map[*actor]bool{}, false
		for _, a := range w.actors {
			if !strings.Contains(sent.Text, a.Name+" (") {
				continue
			}
			tooEarly := !w.reported.hosts[a] && w.since(a.pulledAt) < a.after
			if a.running || !a.isServer() || tooEarly {
				w.fail("got a false alert for %s, which pulled %s ago", a.Name, w.since(a.pulledAt))
			}
			named[a], isNews = true, isNews || !w.reported.hosts[a]
		}
		switch {
		case isNews:
			w.alerts++
		case len(named) > 0 && w.since(w.reported.at) >= oneDay:
			w.reminders++
		default:
			w.fail("got an alert that names no further host, %s after the last", w.since(w.reported.at))
		}
		w.reported = reportedHosts{true, w.clock.Now(), named}
	}
}

func (w *week) checkResolution(sent store.Alert) {
	if !w.reported.open || !strings.Contains(sent.Text, "online again") {
		w.fail("got an unexpected resolution")
	}
	for a := range w.reported.hosts {
		if a.pulledAt.Before(w.reported.at) {
			w.fail("got a resolution, although %s has not returned", a.Name)
		}
	}
	w.resolutions++
	w.reported = reportedHosts{hosts: map[*actor]bool{}}
}

// checkDeadlines requires the alerts, reminders and resolutions that are due.
func (w *week) checkDeadlines() {
	var away, returned []*actor
	sinceReturn := w.since(w.disturbedAt)
	for _, a := range w.actors {
		switch {
		case !a.isServer():
		case a.running:
			returned, sinceReturn = append(returned, a), min(sinceReturn, w.since(a.changedAt))
		case w.reported.hosts[a]:
			away = append(away, a)
		case w.calmSince(a.changedAt) > a.after+alertSlack:
			w.fail("got no alert for %s, which stopped %s ago", a.Name, w.since(a.changedAt))
		default:
			sinceReturn = 0
		}
	}
	if len(away) == 0 {
		if w.reported.open && sinceReturn > longestHold {
			w.fail("got no resolution")
		}
		return
	}
	isLongAway := func(a *actor) bool { return w.calmSince(a.changedAt) > shownOfflineWithin }
	if w.since(w.reported.at) > oneDay+alertSlack && slices.ContainsFunc(away, isLongAway) {
		w.fail("got no reminder")
	}
	for _, a := range returned { // the open alert no longer covers this host, so its next outage alerts again
		if w.since(a.changedAt) < 5*time.Minute || slices.ContainsFunc(away, isLongAway) {
			delete(w.reported.hosts, a)
		}
	}
}

// checkList compares what a process shows with what the hosts do.
func (w *week) checkList(r *rig) {
	var online int64
	settled := w.since(w.disturbedAt) > shownOfflineWithin
	page := testkit.Must(r.Enrolments(w.t.Context(), admin.EnrolmentFilter{Paging: firstPage, State: admin.StateLive}))
	if len(page.Items) != len(w.actors) {
		w.fail("got %d hosts; want %d", len(page.Items), len(w.actors))
	}
	steady := settled
	for i, e := range page.Items {
		a, shown := w.actors[i], e.Presence.State
		isRecorded := !a.recordedAt.IsZero() && w.since(a.recordedAt) >= 0
		switch {
		case e.Watch.After() != a.after:
			w.fail("%s has the mark %s; want %s", a.Name, e.Watch.After(), a.after)
		case a.running && isRecorded && shown != relay.Online:
			w.fail("%s runs, and is shown as %s", a.Name, shown)
		case !a.running && w.calmSince(a.changedAt) > shownOfflineWithin && shown != relay.Offline:
			w.fail("%s stopped %s ago, and is shown as %s", a.Name, w.since(a.changedAt), shown)
		}
		if shown == relay.Online {
			online++
		}
		// Replicas learn of each other's changes at their next heartbeat, and of a rotation after five minutes.
		justExpired := (w.since(a.pulledAt) - 5*time.Minute).Abs() <= time.Minute
		inFlux := justExpired || w.since(a.changedAt) <= time.Minute || w.since(a.rotatedAt) < 7*time.Minute
		if w.url != "" && inFlux {
			steady = false
		}
	}
	if !steady {
		return
	}
	w.counts++
	status := testkit.Must(r.Status(w.t.Context()))
	if status.Hosts.Online != online {
		w.fail("got a count of %d; want the list's %d", status.Hosts.Online, online)
	}
	if len(status.Problems) > 0 {
		w.fail("got the problems %q; want none", status.Problems)
	}
}
