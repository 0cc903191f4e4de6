package postgres

//test:package race

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/outboxtest"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

// secret is the password of every login role. No error may contain it.
const secret = "s3cret-of-the-dsn"

// database is an empty outbox.
type database struct {
	server *postgrestest.Server
	name   string
	admin  string // the superuser's DSN
}

// free holds the databases of finished tests, for reuse.
var free struct {
	sync.Mutex
	list []database
}

// migrated returns an empty outbox for one test. It reuses a database if it can, because
// creating one takes longer than most tests.
func migrated(t testing.TB) database {
	t.Helper()
	s := postgrestest.Shared(t)
	var d database
	free.Lock()
	if n := len(free.list); n > 0 {
		d, free.list = free.list[n-1], free.list[:n-1]
	}
	free.Unlock()
	if d.server == nil {
		name, dsn := s.Database(t)
		d = database{s, name, dsn}
		if _, err := Migrate(t.Context(), d.via(t, dsn)); err != nil {
			t.Fatalf("migrate: %v", err)
		}
	}
	t.Cleanup(func() {
		s.Exec(t, d.admin, "TRUNCATE evidence.outbox, evidence.sessions, evidence.tallies")
		free.Lock()
		defer free.Unlock()
		free.list = append(free.list, d)
	})
	return d
}

// login creates a login role that is a member of roles, and returns its DSN.
func (d database) login(t testing.TB, roles string) string {
	t.Helper()
	attributes := "NOINHERIT"
	if roles != "" {
		attributes += " IN ROLE " + roles
	}
	_, dsn := d.server.Login(t, d.name, secret, attributes)
	return dsn
}

var pgbouncer = flag.Int("pgbouncer", 0, "connect through PgBouncer in transaction mode, with a pool of this `size`")

// via returns the DSN that the code under test should use: dsn, or with -pgbouncer the same
// through a new pooler.
func (d database) via(t testing.TB, dsn string) string {
	t.Helper()
	if *pgbouncer == 0 {
		return dsn
	}
	return d.pooler(t, *pgbouncer).Via(dsn)
}

// pooler starts a PgBouncer that rotates through size server connections for each login role.
func (d database) pooler(t testing.TB, size int) *postgrestest.Pooler {
	t.Helper()
	return d.server.StartPooler(t, d.name, fmt.Sprint("default_pool_size = ", size), "server_round_robin = 1")
}

func (d database) outbox(t testing.TB) *Outbox {
	t.Helper()
	o, err := Open(t.Context(), d.via(t, d.login(t, RelayRole)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { o.Close() })
	return o
}

func (d database) producer(t testing.TB) *Producer {
	t.Helper()
	p, err := OpenProducer(t.Context(), d.via(t, d.login(t, AppRole)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// connect opens a connection for the rest of the test.
func (d database) connect(t testing.TB, dsn string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

var org = uuid.MustParse("0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11")

func event(n int) evidence.Event {
	return evidence.Event{
		ID: uuid.New(), OrgID: org, Aggregate: "run/1", AggregateSeq: int64(n) + 1, Type: "run.committed", Class: evidence.Metadata,
		Payload: []byte(`{"model":"m","tokens":12}`), Fence: evidence.Fence{Resource: evidence.Session, ID: "s", Version: 1},
	}
}

func events(n int) (list []evidence.Event) {
	for i := range n {
		list = append(list, event(i))
	}
	return list
}

func TestContract(t *testing.T) {
	t.Parallel()
	postgrestest.Shared(t)
	outboxtest.Run(t, func(t *testing.T, now func() time.Time) outboxtest.Subject {
		d := migrated(t)
		p := d.producer(t)
		p.Now = now
		dsn := d.via(t, d.login(t, RelayRole))
		return outboxtest.Subject{
			Open: func() (outboxtest.Outbox, outboxtest.Producers, error) {
				o, err := Open(context.Background(), dsn)
				if err == nil {
					o.Now = now
				}
				return o, outboxtest.TouchProducers{Producer: p}, err
			},
			Count: d.countAll,
			Spoil: func(_ context.Context, event uuid.UUID) error {
				d.server.Exec(t, d.admin, fmt.Sprintf("UPDATE evidence.outbox SET payload = 'x' WHERE event_id = '%s'", event))
				return nil
			},
		}
	})
}

// countAll counts the events in each state by scanning the table.
func (d database) countAll(ctx context.Context) (map[evidence.State]int64, error) {
	conn, err := pgx.Connect(ctx, d.admin)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "SELECT state, count(*) FROM evidence.outbox GROUP BY state")
	if err != nil {
		return nil, err
	}
	full := map[evidence.State]int64{}
	var s evidence.State
	var n int64
	_, err = pgx.ForEachRow(rows, []any{&s, &n}, func() error { full[s] = n; return nil })
	return full, err
}
