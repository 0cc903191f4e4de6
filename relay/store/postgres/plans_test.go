package postgres

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

type revokedWriter interface{ PutRevoked(store.Enrolment) error }

// The statistics are those of an almost empty store, as they are when a backlog builds up.
func TestCostDoesNotGrowWithTheStore(t *testing.T) {
	t.Parallel()
	const rows, limit = 1000, 5
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	s, at := open(t, db.direct), storetest.Mail(bob, alice, "", 1).AcceptedAt
	update(t, s, push("first"))
	server.Exec(t, db.direct, "VACUUM ANALYZE")
	update(t, s, func(tx store.Tx) (err error) {
		for i := 0; i < rows && err == nil; i++ {
			id := fmt.Sprint(i)
			it := storetest.Mail(storetest.Key(id), alice, id, 10)
			it.ExpiresAt, it.AcceptedAt = at.Add(time.Duration(i)*time.Millisecond), at.Add(time.Duration(i)*time.Second)
			_, err = tx.Insert(it)
			err = errors.Join(err, tx.SetState("index/"+id, []byte("true")), tx.AppendLog(at, fmt.Sprint("op", min(i, 1)), []byte("{}")))
			err = errors.Join(err, push(id)(tx), tx.PutEnrolment(store.Enrolment{Key: storetest.Key(id), Name: "h" + id, EnrolledAt: at}))
			err = errors.Join(err, tx.(revokedWriter).PutRevoked(store.Enrolment{Key: storetest.Key("old" + id), Name: "old", Account: "acme", EnrolledAt: at, RevokedAt: at}))
		}
		_, errAlone := tx.Insert(storetest.Mail(storetest.Key("1"), alice, "alone", 10))
		return errors.Join(err, errAlone, tx.PutEnrolment(store.Enrolment{Key: bob, Name: "bob", Account: "acme", EnrolledAt: at}))
	})
	later := at.AddDate(1, 0, 0)
	stopAfter := func(n int) func() bool { return func() bool { n--; return n > 0 } }
	for name, do := range map[string]func(*tx) error{
		"push":               func(x *tx) error { return push("new")(x) },
		"ack":                func(x *tx) error { _, err := x.AckThrough(bob, limit); return err },
		"ack above the head": func(x *tx) error { x.PrefetchAck(bob, 2*rows); return x.conn.Failed },
		"page":               func(x *tx) error { return x.Page(bob, 500, limit, func(store.Item) bool { return true }) },
		"enrolment":          func(x *tx) error { _, err := x.Enrolment(storetest.Key("999")); return err },
		"name":               func(x *tx) error { _, err := x.LiveByName("h999", limit); return err },
		"account":            func(x *tx) error { _, err := x.AccountQueues("acme", storetest.Key("relay")); return err },
		"state":              func(x *tx) error { _, err := x.StateNames("index/50", "index/50", 500); return err },
		"states":             func(x *tx) error { _, err := x.States("index/50", "index/50", 500); return err },
		"log":                func(x *tx) error { _, err := x.Log("op0", 0, 1); return err },
		"expired":            func(x *tx) error { _, err := x.Expired(at, later, limit); return err },
		"expiry scan": func(x *tx) error {
			step, err := x.ScanExpiry(store.ExpiryQuery{After: at, Until: later, Notice: time.Hour, Limit: limit})
			if len(step.Hosts) != limit {
				t.Errorf("got %+v; want %d hosts", step, limit)
			}
			return err
		},
		"short-lived": func(x *tx) error {
			n, more, err := x.CountShortLived(at, time.Hour, limit)
			if n < limit || !more {
				t.Errorf("got %d, %t; want at least %d, and more", n, more, limit)
			}
			return err
		},
		"trace": func(x *tx) error { _, err := x.Copies("999", limit); return err },
		"redeliver": func(x *tx) error {
			_, err := x.WasAcked(store.DedupKey{Sender: alice, ItemID: "999", Target: bob})
			return err
		},
		"forget": func(x *tx) error {
			_, err := x.Forget([]store.DedupKey{{Sender: alice, ItemID: "999", Target: bob}}, later)
			return err
		},
		"search": func(x *tx) error {
			from := store.CopyCursor{AcceptedAt: at.Add(500 * time.Second)}
			return x.CopiesBefore(from, store.CopyQuery{Since: at.Add(495 * time.Second)}, func(store.Copy, store.CopyCursor) bool { return true })
		},
		"search by host": func(x *tx) error {
			q := store.CopyQuery{Since: at.Add(495 * time.Second), Senders: []wire.PublicKey{alice}, Targets: []wire.PublicKey{bob}, SkipReceipts: true}
			return x.CopiesBefore(store.CopyCursor{AcceptedAt: at.Add(500 * time.Second)}, q, func(store.Copy, store.CopyCursor) bool { return true })
		},
		"live hosts": func(x *tx) error {
			more := stopAfter(limit)
			return x.SearchEnrolments(store.EnrolmentQuery{Live: true, CurrentKeys: true}, nil, func(store.Enrolment) bool { return more() })
		},
		"open search": func(x *tx) error {
			more := stopAfter(limit)
			return x.CopiesBefore(store.CopyCursor{AcceptedAt: later}, store.CopyQuery{}, func(store.Copy, store.CopyCursor) bool { return more() })
		},
		"window of a search": func(x *tx) error {
			_, errItems := x.ItemWindow(store.ItemMark{Target: bob, Seq: 500}, limit)
			_, errCopies := x.CopyWindow(later, limit)
			return errors.Join(errItems, errCopies)
		},
		"search for an ID": func(x *tx) error {
			through := store.ItemMark{Target: wire.PublicKey{0xff, 0xff}}
			return x.SearchItems(store.ItemQuery{ID: "alone"}, store.ItemMark{}, through, func(store.Item) bool { return true })
		},
		"queues": func(x *tx) error {
			more := stopAfter(limit)
			return x.Queues(store.ByDepth, nil, func(store.Queue) bool { return more() })
		},
		"hosts": func(x *tx) error {
			more := stopAfter(limit)
			return x.Enrolments(nil, func(store.Enrolment) bool { return more() })
		},
	} {
		update(t, s, func(x store.Tx) error {
			before := rowsRead(t, x.(*tx))
			err := errors.Join(do(x.(*tx)), x.(*tx).FlushCounters())
			if n := rowsRead(t, x.(*tx)) - before; n == 0 || n > 3*firstFetch {
				t.Errorf("%s read %d rows; want a few", name, n)
			}
			return err
		})
	}
}

func rowsRead(t *testing.T, x *tx) (n int64) {
	if _, err := x.conn.One(func(r tables.Row) { n = r.Int(0) },
		"SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relnamespace = CAST('"+schema+"' AS regnamespace)"); err != nil {
		t.Error(err)
	}
	return n
}

// A prepared statement keeps the plan that was made when the table was almost empty.
func TestPruningReadsOnlyWhatItDeletes(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	s, at := open(t, db.direct), time.UnixMilli(1000)
	add := func(from, to int64) {
		update(t, s, func(x store.Tx) (err error) {
			for n := from; n < to && err == nil; n++ {
				err = errors.Join(
					x.PutDelivery(store.Delivery{ID: fmt.Sprint(n), Channel: "c", Kind: "k", Alerts: 1, State: "delivered", CreatedAt: at, EndedAt: at}),
					x.(*tx).InsertEvidence(store.Evidence{
						ID: n, EventID: [16]byte{byte(n)}, Aggregate: "a", AggregateSeq: 1, Type: "t", Class: "metadata", Resource: "r", ResourceID: "r",
						ResourceVersion: 1, At: at, AvailableAt: at, State: store.EvidenceDelivered, DeliveredAt: at,
					}))
			}
			return err
		})
	}
	prune := func(x store.Tx) error {
		before := rowsRead(t, x.(*tx))
		deliveries, err1 := x.PruneDeliveries(at.Add(time.Hour), 1)
		events, err2 := x.PruneEvidence(at.Add(time.Hour), 1)
		if n := rowsRead(t, x.(*tx)) - before; deliveries != 1 || events != 1 || n > 20 {
			t.Errorf("pruned %d deliveries and %d events, and read %d rows; want 1, 1 and a few", deliveries, events, n)
		}
		return errors.Join(err1, err2)
	}
	add(1, 2)
	server.Exec(t, db.direct, "VACUUM ANALYZE")
	update(t, s, prune)
	add(2, 100)
	update(t, s, prune)
}

// An open snapshot, such as a backup's, keeps every version of the rows that each commit changes.
func TestCostDoesNotGrowDuringASnapshot(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	if err := open(t, db.direct).Close(); err != nil { // creates the tables
		t.Fatal(err)
	}
	connect := func() *pgx.Conn {
		c := testkit.Must(pgx.Connect(t.Context(), db.direct))
		t.Cleanup(func() { closeConn(c.PgConn()) })
		return c
	}
	snapshot, statistics := connect(), connect()
	testkit.Must(snapshot.Exec(t.Context(), beginSnapshot+"; SELECT 1"))
	query := func(sql string) (n int64) {
		if err := statistics.QueryRow(t.Context(), sql).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	pagesRead := func() int64 {
		testkit.WaitUntil(t, "closed sessions have reported their statistics", func() bool {
			return query("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'") == 2
		})
		return query("SELECT CAST(sum(heap_blks_hit + heap_blks_read) AS bigint) FROM pg_statio_user_tables WHERE relname IN ('writer', 'totals')")
	}
	costOfMail := func(name string) int64 {
		before, s := pagesRead(), open(t, db.direct)
		for i := range 40 {
			update(t, s, push(fmt.Sprint(name, i)))
			queued(t, s)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		return pagesRead() - before
	}
	early := costOfMail("early")
	server.Exec(t, db.direct, `DO $$ BEGIN FOR i IN 1..3000 LOOP
		UPDATE `+schema+`.writer SET commits = commits + 1;
		UPDATE `+schema+`.totals SET value = value WHERE name IN ('items', 'bytes');
	END LOOP; END $$`)
	if late := costOfMail("late"); early == 0 || late > 2*early {
		t.Errorf("mail read %d pages after 3,000 commits, and %d before them; want about the same", late, early)
	}
}
