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
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow realclock
func TestFrozenTransferIsRolledBack(t *testing.T) {
	t.Parallel()
	for name, frozenAt := range map[string]string{
		"a writer waits":   "DELETE FROM items; COPY items FROM STDIN",
		"a transfer waits": "DELETE FROM items",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := postgrestest.Shared(t)
			db, network := newDatabase(t, server), server.Forward(t)
			s := openWithLockWait(t, db.url(t))
			update(t, s, push("before"))
			err := exclusive(t.Context(), network.Via(db.direct), lockWait/8, func(x *Transfer) error {
				x.changed = true
				pg := x.c.PgConn()
				pg.Frontend().SendQuery(&pgproto3.Query{String: frozenAt})
				err := pg.Frontend().Flush()
				if _, unread := pg.ReceiveMessage(t.Context()); err != nil || unread != nil {
					t.Fatal(err, unread)
				}
				network.SetDelay(time.Hour)
				testkit.WaitUntil(t, "the server ends the guard", func() bool {
					return !hasSession(t, s, "application_name LIKE '%"+guardSuffix+"'")
				})
				if name == "a transfer waits" {
					if err := Exclusive(t.Context(), db.url(t), func(*Transfer) error { return nil }); err != nil {
						t.Error(err)
					}
				}
				update(t, s, push("after"))
				network.SetDelay(0)
				for err == nil {
					_, err = pg.ReceiveMessage(t.Context())
				}
				return nil
			})
			if got := queued(t, s); !isOutage(err) || !slices.Equal(got, []string{"before", "after"}) {
				t.Errorf("got %v and %q; want an outage and both items", err, got)
			}
		})
	}
}

// After an outage, the entry of a running replica has expired.
//
//test:realclock
func TestTransferWaitsForASilentReplica(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, postgrestest.Shared(t))
	s := open(t, db.direct)
	renew := func(d time.Duration) {
		update(t, s, shared(func(tx store.Tx) error {
			return tx.PutEntry(store.Entry{Kind: store.EntryReplica, Key: "a", Expires: time.Now().Add(d)})
		}))
	}
	renew(-time.Hour)
	result := make(chan error, 1)
	go func() { result <- Exclusive(t.Context(), db.direct, func(*Transfer) error { return nil }) }()
	testkit.WaitUntil(t, "the transfer makes its first attempt", func() bool {
		return len(result) > 0 || hasSession(t, s, "application_name = '' AND query = 'ROLLBACK'")
	})
	renew(time.Hour)
	if err := <-result; !errors.Is(err, ErrLive) {
		t.Errorf("got %v; want ErrLive", err)
	}
}

func wantLockedBy(t *testing.T, err error, holder *pgconn.PgConn, what string) {
	t.Helper()
	if want := fmt.Sprintf("session %d (%s)", holder.PID(), what); !errors.Is(err, errLocked) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v; want %s", err, want)
	}
}

// The write waits for twice lockWait, while the transfer's own session is idle.
//
//test:slow realclock
func TestSlowTransferIsNamedButNotEnded(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, postgrestest.Shared(t))
	s := openWithLockWait(t, db.url(t))
	if err := exclusive(t.Context(), db.direct, lockWait*7/4, func(x *Transfer) error {
		x.changed = true
		wantLockedBy(t, s.Update(t.Context(), push("m")), x.c.PgConn(), "a restore, rekey or migration")
		if got, err := LockHolder(t.Context(), db.direct); !strings.Contains(got, "a restore") {
			t.Errorf("got the holder %q, %v; want the transfer", got, err)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}

//test:realclock
func TestAnotherRolesLockIsNamed(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	s := open(t, db.url(t))
	pg, err := pgconn.Connect(t.Context(), server.AdminDSN(db.name))
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(pg)
	if err := pg.Exec(t.Context(), "BEGIN; LOCK "+schema+".writer").Close(); err != nil {
		t.Fatal(err)
	}
	wantLockedBy(t, readInfo(t.Context(), s), pg, "another program")
}
