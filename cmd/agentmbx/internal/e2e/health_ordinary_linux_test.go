package e2e

import (
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// ordinaryEvent is something that happens to every relay, and that must not need the operator.
type ordinaryEvent struct {
	name   string
	alerts []string // the kind and subject of each, in order
	// happen starts the relay, and returns when the event has ended.
	happen func(r *watchedRelay)
}

const (
	shortOutage = 30 * time.Second
	// aftermath outlasts the delays of the alerts that an event could still cause.
	aftermath = 80 * time.Second
	// longestPause is the most that the heartbeat may pause, and that the status may take to clear.
	longestPause = 5 * time.Minute
)

var storeOutageAlerts = []string{"failing store-failing", "resolved failing store-failing"}

var ordinaryEvents = []ordinaryEvent{
	{name: "a first start", happen: func(r *watchedRelay) {
		r.useRecovery()
		r.useProxy()
		r.serveHosts()
	}},
	{name: "a misspelt variable beside the right one", happen: func(r *watchedRelay) {
		r.serve(misspeltAuthority, "MBX_RELAY_AUTHORITY=approval")
	}},
	{name: "a drill before any backup", happen: func(r *watchedRelay) {
		r.serve()
		r.run("drill").want(r.t, 4, "no verified backup")
	}},
	{name: "a drill before any backup in the bucket", happen: func(r *watchedRelay) {
		r.useRecovery()
		r.serve()
		r.run("drill").want(r.t, 4, "")
	}},
	{name: "a redeploy", happen: func(r *watchedRelay) {
		r.useRecovery()
		proxy := r.serveBehindProxy()
		r.Stop()
		proxy.close() // a platform routes to the new process only after its health check
		r.serve()
		time.Sleep(15 * time.Second)
		proxy.open()
	}},
	{name: "a host that is offline, but not watched", happen: (*watchedRelay).serveWithAbsentHost},
	{name: "restarts while mail waits", happen: restartWithWaitingMail},
	{name: "a network that cannot reach its public address", happen: func(r *watchedRelay) {
		r.useProxy().close()
		r.serveHosts()
		time.Sleep(shortOutage)
	}},
	{name: "a new age identity", happen: func(r *watchedRelay) {
		r.useRecovery()
		r.serveBackedUp()
		r.env = append(r.env, "MBX_BACKUP_AGE_IDENTITY="+newIdentity(r.t).String())
		r.restart()
		r.awaitUntil(time.Now().Add(noticeWithin), "status exits 0", func() bool { return r.run("status").code == 0 })
		r.run("drill").want(r.t, 0, "")
	}},
	{name: "an age in minutes", happen: func(r *watchedRelay) { r.serve("MBX_RELAY_FORGET_AFTER=90min") }},
	{name: "a staging copy", alerts: []string{"epoch-rotated"}, happen: func(r *watchedRelay) {
		r.useRecovery()
		r.serveBackedUp()
		r.restart("MBX_BACKUP_READ_ONLY=true", "MBX_RELAY_STAGING=true")
		testkit.NoError(r.t, r.push())
		r.run("rotate-epoch").want(r.t, 0, "") // any alert
	}},
	{name: "a token for one deployment", happen: func(r *watchedRelay) {
		address, file := testkit.ReservePort(r.t).Addr(), filepath.Join(r.t.TempDir(), "deploy.token")
		r.serve("MBX_ADMIN_LISTEN=" + address)
		r.run("admin", "tokens", "create", "deploy", "--expires", "14d", "--out", file).want(r.t, 0, "")
		r.run("status", "--url", "http://"+address, "--token-file", file).want(r.t, 0, "the admin token deploy is in use")
		r.restart()
	}},
	{name: "30 s without the bucket", happen: func(r *watchedRelay) {
		bucket := r.useRecovery()
		r.serveBackedUp()
		bucket.SetFault(s3test.Down)
		end := time.AfterFunc(shortOutage, func() { bucket.SetFault(nil) })
		defer end.Stop()
		r.run("admin", "hosts", "revoke", "beta", "--reason", "stolen", "--yes").want(r.t, 0, "")
		time.Sleep(shortOutage + time.Second)
	}},
	{name: "30 s without the database", alerts: storeOutageAlerts, happen: func(r *watchedRelay) {
		database := r.useGatedDatabase()
		r.serveReplicas()
		database.close()
		r.outlastStoreOutage()
		database.open()
	}},
	{name: "a start before the database", alerts: []string{"failing start", "resolved failing start"}, happen: func(r *watchedRelay) {
		database := r.useGatedDatabase()
		database.close()
		r.process = launch(r.t, r.serveCommand())
		r.outlastStoreOutage()
		database.open()
	}},
	{name: "a restart loop while the port is taken", alerts: []string{"failing start", "resolved failing start"}, happen: func(r *watchedRelay) {
		r.useDatabase()
		other := testkit.Must(net.Listen("tcp", "127.0.0.1:"+r.port))
		for range 5 {
			runToEnd(r.t, r.serveCommand()).want(r.t, 1, "address already in use")
		}
		testkit.NoError(r.t, other.Close())
		r.serve()
	}},
	{name: "30 s with a read-only database", alerts: storeOutageAlerts, happen: func(r *watchedRelay) {
		server, name := r.useDatabase()
		r.serveReplicas()
		setReadOnly := func(value string) {
			server.Exec(r.t, server.AdminDSN("postgres"), "ALTER DATABASE "+name+" SET default_transaction_read_only = "+value)
			server.Exec(r.t, server.AdminDSN("postgres"), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '"+name+"'")
		}
		setReadOnly("on")
		r.outlastStoreOutage()
		setReadOnly("off")
	}},
	{name: "30 s without the alert channel", alerts: []string{"epoch-rotated"}, happen: func(r *watchedRelay) {
		r.serveHosts()
		r.alertGate.close()
		time.Sleep(shortOutage / 3)
		r.run("rotate-epoch").want(r.t, 0, "") // any alert
		time.Sleep(shortOutage * 2 / 3)
		r.alertGate.open()
	}},
	{name: "an alert channel that returns 503 once", alerts: []string{"epoch-rotated", "summary"}, happen: func(r *watchedRelay) {
		r.serveHosts()
		r.alerts.setStatus(http.StatusServiceUnavailable)
		r.run("rotate-epoch").want(r.t, 0, "")
		r.awaitUntil(time.Now().Add(noticeWithin), "the channel gets the alert", func() bool { return len(r.listAlerts()) > 0 })
		r.alerts.setStatus(http.StatusOK)
	}},
	{name: "30 s without the heartbeat service", happen: func(r *watchedRelay) {
		r.serveHosts()
		r.heartbeatGate.close()
		time.Sleep(shortOutage + time.Second)
		r.heartbeatGate.open()
	}},
	// This is the end of such a week. TestHostThatIsOffForAWeek in package admin has all of it.
	{name: "a host that is off for a week", alerts: []string{"queue-full", "resolved queue-full"}, happen: func(r *watchedRelay) {
		r.env = append(r.env, "MBX_RELAY_LIMIT_MAX_QUEUE_ITEMS=10")
		r.serveHosts()
		for range 9 {
			testkit.NoError(r.t, r.push())
		}
		r.awaitUntil(time.Now().Add(noticeWithin), "the full queue alerts", func() bool { return len(r.listAlerts()) > 0 })
		heartbeats := r.heartbeats.count()
		r.awaitUntil(time.Now().Add(noticeWithin), "the heartbeat goes on", func() bool { return r.heartbeats.count() > heartbeats })
		mail, _, err := r.beta.pull(r.url, 0, "")
		testkit.NoError(r.t, err)
		testkit.NoError(r.t, r.beta.ack(r.url, mail.Epoch, mail.Items[len(mail.Items)-1].Seq))
	}},
	{name: "a shorter retention while mail waits", happen: shortenRetention},
	{name: "a load test on a new relay", happen: func(r *watchedRelay) { r.serveAfterTraffic(4) }},
	{name: "a sweep that catches up", happen: serveAfterOutage},
	{name: "a rolling restart", happen: func(r *watchedRelay) {
		r.useDatabase()
		peer := r.serveReplicas()
		r.restart()
		peer.restart()
	}},
}

// serveReplicas starts the relay and a second replica, with a bucket.
func (r *watchedRelay) serveReplicas() (peer *watchedRelay) {
	r.useRecovery()
	r.serveBackedUp()
	peer = r.peer()
	peer.serve()
	return peer
}

// outlastStoreOutage waits for shortOutage, and longer if a slow machine has not alerted by then.
func (r *watchedRelay) outlastStoreOutage() {
	time.Sleep(shortOutage)
	r.awaitUntil(time.Now().Add(noticeWithin), "the outage alerts", func() bool { return len(r.listAlerts()) > 0 })
}

func (e ordinaryEvent) test(t *testing.T) {
	r := newWatchedRelay(t)
	e.happen(r)
	deadline, heartbeats := time.Now().Add(longestPause), r.heartbeats.count()
	time.Sleep(aftermath)
	r.awaitUntil(deadline, "the alerts arrive", func() bool { return len(r.listAlerts()) >= len(e.alerts) })
	r.awaitUntil(deadline, "the heartbeat goes on", func() bool { return r.heartbeats.count() > heartbeats })
	r.awaitUntil(deadline, "status exits 0", func() bool { return r.run("status").code == 0 })
	if got := r.listAlerts(); !slices.Equal(got, e.alerts) {
		t.Errorf("got the alerts %q; want %q:\n%s", got, e.alerts, r.alerts.received())
	}
	pause := r.heartbeats.longestPause().Round(time.Second)
	t.Logf("the heartbeat paused for at most %s", pause)
	if pause > longestPause {
		t.Errorf("got a pause of %s; want at most %s", pause, longestPause)
	}
}

// A copy with production's settings and a read-only bucket calls neither of production's monitors.
func testRehearsalIsSilent(t *testing.T) {
	production := newWatchedRelay(t)
	production.useRecovery()
	production.serveBackedUp()
	production.Stop()
	heartbeats := production.heartbeats.count()
	rehearsal := production.peer()
	rehearsal.serve("MBX_BACKUP_READ_ONLY=true")
	rehearsal.run("config", "reload").want(t, 0, "")
	rehearsal.run("rotate-epoch").want(t, 0, "")
	time.Sleep(aftermath)
	testkit.Contains(t, "the conditions", rehearsal.run("admin", "conditions").out, "rehearsal (notice)")
	rehearsal.run("status").want(t, 0, "")
	testkit.Equal(t, "the heartbeats", production.heartbeats.count(), heartbeats)
	testkit.Equal(t, "the alerts", production.alerts.received(), "")
}

// Providers bill each listing. The hourly audit and the daily backup add about 250 a day.
func testIdleRelayListsRarely(t *testing.T) {
	r := newWatchedRelay(t)
	bucket := r.useRecovery()
	r.serveBackedUp()
	time.Sleep(shortOutage) // for the audit that follows a backup
	var listings atomic.Int64
	bucket.SetFault(func(w http.ResponseWriter, request *http.Request, next http.Handler) {
		if request.Method == http.MethodGet && strings.Contains(request.URL.RawQuery, "prefix=") {
			listings.Add(1)
		}
		next.ServeHTTP(w, request)
	})
	began := time.Now()
	time.Sleep(110 * time.Second)
	if got, most := listings.Load(), int64(time.Since(began)/time.Minute)+1; got == 0 || got > most {
		t.Errorf("got %d listings in %s; want one a minute", got, time.Since(began))
	}
}
