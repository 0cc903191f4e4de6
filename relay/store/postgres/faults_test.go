package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLostCommitResponse(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	forwarder := server.Forward(t)
	s := open(t, forwarder.Via(newDatabase(t, server).direct))
	forwarder.LoseResponse("COMMIT\x00")
	if err := s.Update(t.Context(), push("1")); !errors.Is(err, store.ErrUnknownOutcome) {
		t.Fatalf("got %v; want ErrUnknownOutcome", err)
	}
	update(t, s, push("2")) // its counters must include the first item
	if got := queued(t, s); !slices.Equal(got, []string{"1", "2"}) {
		t.Errorf("got %q; want both items", got)
	}
	if err := s.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestOutagesAndRecovery(t *testing.T) {
	t.Parallel()
	server, url := ownServer(t)
	r := join(t, url)
	readOnly := func(value string) func(testing.TB) {
		return func(t testing.TB) { server.Set(t, "default_transaction_read_only", value) }
	}
	for _, tt := range []struct {
		reason     string
		begin, end func(testing.TB)
	}{
		{"cannot connect", server.Stop, server.Resume},
		{"read-only", readOnly("on"), readOnly("off")},
	} {
		tt.begin(t)
		testkit.WaitUntil(t, "the problem is "+tt.reason, func() bool { p := r.Problem(); return p != nil && strings.Contains(p.Error(), tt.reason) })
		if err := r.Update(t.Context(), push("refused")); !errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknownOutcome) {
			t.Errorf("%s: got %v; want ErrUnavailable", tt.reason, err)
		}
		tt.end(t)
		testkit.WaitUntil(t, "the store recovers", func() bool { return r.Problem() == nil })
		update(t, r, push(tt.reason))
	}
	queued(t, r)
	server.Restart(t) // no call may fail on a connection that was idle meanwhile
	waitForDials(t, r.Store)
	update(t, r, push("restart"))
	if got, want := queued(t, r), []string{"cannot connect", "read-only", "restart"}; !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
	if n := rewinds(t, r); n != 0 {
		t.Errorf("got %d rewinds; want none", n)
	}
}

func TestUnusableTableIsAProblem(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	r := join(t, db.url(t))
	server.Exec(t, db.direct, "REVOKE INSERT ON "+schema+".items FROM CURRENT_USER")
	if err := r.Update(t.Context(), push("m")); !errors.Is(err, store.ErrUnavailable) {
		t.Fatalf("got %v; want ErrUnavailable", err)
	}
	update(t, r, func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
	if r.Problem() == nil {
		t.Error("a heartbeat cleared the problem")
	}
	server.Exec(t, db.direct, "GRANT INSERT ON "+schema+".items TO CURRENT_USER")
	update(t, r, push("m"))
	if err := r.Problem(); err != nil {
		t.Errorf("after a push: %v", err)
	}
}

//test:realclock
func TestFrozenWriterIsEnded(t *testing.T) {
	t.Parallel()
	url := sharedURL(t)
	frozen, other := open(t, url), open(t, url)
	frozen.writerSettings = writerSettings
	locked, thaw, result := make(chan struct{}), make(chan struct{}), make(chan error)
	go func() {
		result <- frozen.Update(t.Context(), func(tx store.Tx) error { close(locked); <-thaw; return push("frozen")(tx) })
	}()
	<-locked
	err := other.Update(t.Context(), push("other"))
	close(thaw)
	if late := <-result; err != nil || !isOutage(late) {
		t.Fatalf("got %v, and %v for the frozen writer; want nil and an outage", err, late)
	}
	frozen.writerSettings = longWriterSettings
	update(t, frozen, push("thawed"))
	if got := queued(t, other); !slices.Equal(got, []string{"other", "thawed"}) {
		t.Errorf("got %q; want other and thawed", got)
	}
}

// No timeout of the server applies between two statements of one round trip.
//
//test:realclock
func TestWriterFrozenInARoundTripIsEnded(t *testing.T) {
	t.Parallel()
	url := newDatabase(t, postgrestest.Shared(t)).direct
	other := openWithLockWait(t, url)
	pg, err := pgconn.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(pg)
	if err := pg.Exec(t.Context(), "BEGIN; "+proxiedSettings+"; "+longWriterSettings+"; "+lockWriter).Close(); err != nil {
		t.Fatal(err)
	}
	for _, m := range []pgproto3.FrontendMessage{&pgproto3.Parse{Query: "SELECT"}, &pgproto3.Bind{}, &pgproto3.Execute{}} {
		pg.Frontend().Send(m)
	}
	if err := pg.Frontend().Flush(); err != nil {
		t.Fatal(err)
	}
	testkit.WaitUntil(t, "the server waits for the rest of the round trip", func() bool {
		return hasSession(t, other, fmt.Sprintf("pid = %d AND query = 'SELECT' AND wait_event_type = 'Client'", pg.PID()))
	})
	update(t, other, push("other"))
}

func TestFrozenBackupLosesItsSnapshot(t *testing.T) {
	t.Parallel()
	s := open(t, sharedURL(t))
	err := s.viewUnlimited(t.Context(), 50*time.Millisecond, func(*viewer) error {
		testkit.WaitUntil(t, "the snapshot ends", func() bool {
			return !view(t, s, func(r store.Reader) (bool, error) {
				return r.(reader).Conn.One(func(tables.Row) {}, `SELECT 1 FROM pg_stat_activity
					WHERE datname = current_database() AND application_name = 'agentmbx relay copy'`)
			})
		})
		return nil
	})
	if !errors.Is(err, store.ErrUnavailable) {
		t.Errorf("got %v; want ErrUnavailable", err)
	}
}

func rewinds(t *testing.T, s store.Store) int {
	t.Helper()
	return len(view(t, s, func(r store.Reader) ([]store.Op, error) { return r.Log("rewound", 0, 10) }))
}

// wantOneRewind checks that no replica reads before Rewound has committed, once.
func wantOneRewind(t *testing.T, replicas ...*replica) {
	t.Helper()
	for _, r := range replicas {
		var log []store.Op
		testkit.WaitUntil(t, "a read succeeds", func() bool {
			return r.View(t.Context(), func(v store.Reader) (err error) { log, err = v.Log("rewound", 0, 10); return err }) == nil
		})
		if len(log) != 1 {
			t.Errorf("the first read shows %d rewinds; want 1", len(log))
		}
		testkit.WaitUntil(t, "all hosts are woken", func() bool { _, all := r.wakeups(bob); return all > 0 })
		update(t, r, func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
	}
	if n := rewinds(t, replicas[0]); n != 1 {
		t.Errorf("got %d rewinds; want 1", n)
	}
}

func TestFailoverIsReportedOnce(t *testing.T) {
	t.Parallel()
	primary, url := ownServer(t)
	forwarder := primary.Forward(t)
	url = forwarder.Via(url)
	a, b := join(t, url), join(t, url)
	standby := primary.StartStandby(t)
	update(t, a, push("kept"))
	standby.Lag(t)
	update(t, a, push("lost"))
	startRun := func() (id int64) {
		update(t, a, func(tx store.Tx) (err error) {
			id, err = tx.StartRun(store.Run{Job: "job", StartedAt: time.Now()})
			return err
		})
		return id
	}
	lostRun := startRun()
	forwarder.Switch(standby.Server)
	if err := readInfo(t.Context(), b); !errors.Is(err, errStandby) {
		t.Errorf("a read of the standby: got %v; want %v", err, errStandby)
	}
	standby.Promote(t)
	wantOneRewind(t, a, b)
	if id := startRun(); id <= lostRun {
		t.Errorf("a new run has ID %d; want more than the lost run's %d", id, lostRun)
	}
	update(t, a, push("new"))
	if got := queued(t, b); !slices.Equal(got, []string{"kept", "new"}) {
		t.Errorf("got %q; want kept and new", got)
	}
	if err := a.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestLostCommitsAreReportedOnce(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{"restored volume": "commits = 0", "other cluster": "server = '1/00000001'"} {
		t.Run(name, func(t *testing.T) {
			server := postgrestest.Shared(t)
			db := newDatabase(t, server)
			a, b, command := join(t, db.url(t)), join(t, db.url(t)), open(t, db.url(t))
			for range 3 {
				update(t, a, func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
			}
			b.HostVersion()
			server.Exec(t, db.direct, "UPDATE "+schema+".writer SET stamp = 0, "+change)
			update(t, command, push("m")) // a command must not hide it
			wantOneRewind(t, a, b)
		})
	}
}

// A replica reaches the standby while the primary is down, and must not stay there.
//
//test:slow
func TestReplicaLeavesAStandby(t *testing.T) {
	t.Parallel()
	primary, url := ownServer(t)
	standby := primary.StartStandby(t)
	first, second := primary.Forward(t), standby.Forward(t)
	r := join(t, postgrestest.At(first.Address()+","+second.Address(), url))
	primary.Stop(t)
	testkit.WaitUntil(t, "the standby is detected", func() bool { return errors.Is(r.Problem(), errStandby) })
	if err := readInfo(t.Context(), r); !errors.Is(err, errStandby) {
		t.Fatalf("got %v; want %v", err, errStandby)
	}
	primary.Resume(t)
	waitForDials(t, r.Store)
	testkit.Receive(t, "a poll that began after the outage", r.watcher.requestPoll().done)
	for range r.readerCount + 1 {
		if err := readInfo(t.Context(), r); err != nil {
			t.Fatalf("a read after the primary is back: %v", err)
		}
	}
	testkit.WaitUntil(t, "the store recovers", func() bool { return r.Problem() == nil })
}

// The caller wakes its long polls when Update returns, which is too early for this commit.
func TestLateCommitWakesLongPolls(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	forwarder, url := server.Forward(t), newDatabase(t, server).direct
	r := join(t, forwarder.Via(url))
	pg, err := pgconn.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(pg)
	exec := func(sql string) (rows int) {
		results, err := pg.Exec(t.Context(), sql).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		return len(results[0].Rows)
	}
	// The COMMIT waits for a lock and ignores the driver's cancel request, as a slow disk does.
	exec(`CREATE FUNCTION ` + schema + `.stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN LOOP BEGIN
			PERFORM pg_advisory_xact_lock(1); RETURN NULL;
		EXCEPTION WHEN query_canceled OR lock_not_available THEN END; END LOOP; END $$;
		CREATE CONSTRAINT TRIGGER stall AFTER INSERT ON ` + schema + `.items INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION ` + schema + `.stall();
		SELECT pg_advisory_lock(1)`)
	result := make(chan error, 1)
	go func() {
		result <- r.Update(t.Context(), func(tx store.Tx) error { tx.Wake(bob); return push("late")(tx) })
	}()
	testkit.WaitUntil(t, "the COMMIT runs", func() bool {
		return exec("SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'") > 0
	})
	forwarder.Cut()
	if err := <-result; !errors.Is(err, store.ErrUnknownOutcome) {
		t.Fatalf("got %v; want ErrUnknownOutcome", err)
	}
	testkit.WaitUntil(t, "there is a new connection", func() bool { _, stable := r.HostVersion(); return stable })
	exec("SELECT pg_advisory_unlock(1)")
	testkit.WaitUntil(t, "the item is queued", func() bool { return len(queued(t, r)) == 1 })
	testkit.WaitUntil(t, "bob is woken", func() bool { n, _ := r.wakeups(bob); return n > 0 })
	r.HostVersion() // waits for a read of the wake-ups
	if n, _ := r.wakeups(bob); n != 1 {
		t.Errorf("got %d wake-ups; want 1", n)
	}
}
