package postgres

import (
	"context"
	"errors"
	"flag"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

var pgbouncer = flag.Bool("pgbouncer", false, "connect through PgBouncer in transaction mode")

// database is an empty database on the shared server.
type database struct{ name, direct string }

func newDatabase(t testing.TB, server *postgrestest.Server) database {
	t.Helper()
	name, url, err := server.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return database{name, url}
}

// url returns the URL to test with, which with -pgbouncer is a pooler's.
func (d database) url(t testing.TB) string {
	if !*pgbouncer {
		return d.direct
	}
	return postgrestest.Shared(t).StartPooler(t, d.name, "default_pool_size = 20", "server_round_robin = 1").Via(d.direct)
}

// used holds the databases of finished tests. Emptying one is much faster than creating one.
var used = make(chan database, 64)

const emptyStore = `DO $$ DECLARE t text; BEGIN
	FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = current_schema AND tablename NOT IN ('totals', 'writer') LOOP
		EXECUTE 'DELETE FROM ' || t;
	END LOOP;
	UPDATE totals SET value = 0;
	UPDATE writer SET lease_holder = DEFAULT, lease_term = DEFAULT, lease_expires = DEFAULT;
	PERFORM setval(oid, 1, false) FROM pg_class WHERE relkind = 'S';
END $$`

// emptyURL returns a database that has no store, or an empty one for o.
func emptyURL(t *testing.T, o Options) string {
	var d database
	select {
	case d = <-used:
		if err := withConn(t.Context(), d.direct, func(c *pgx.Conn) error {
			return inTransaction(t.Context(), c, beginWrite, func() error {
				_, err := c.Exec(t.Context(), emptyStore)
				return errors.Join(err, initMeta(t.Context(), c, o))
			})
		}); err != nil && !errors.Is(err, store.ErrGone) { // the last test may not have created a store
			t.Fatal(err)
		}
	default:
		d = newDatabase(t, postgrestest.Shared(t))
	}
	t.Cleanup(func() {
		if !t.Failed() && len(used) < cap(used)/2 {
			used <- d
		}
	})
	return d.url(t)
}

// pair sends calls to two stores on one database in turn, three at a time, so that a store's
// caches are sometimes valid and sometimes not.
type pair struct {
	*Store
	other *Store
	calls atomic.Int64
}

func (p *pair) next() *Store {
	if p.calls.Add(1)/3%2 == 0 {
		return p.Store
	}
	return p.other
}

func (p *pair) Update(ctx context.Context, fn func(store.Tx) error) error {
	return p.next().Update(ctx, fn)
}

func (p *pair) Close() error {
	if err := p.Store.Close(); err != nil {
		return err
	}
	return p.other.Close()
}

//test:slow gate
func TestConformance(t *testing.T) {
	t.Parallel()
	storetest.Run(t, func(t *testing.T, c storetest.Config) func() (store.Store, error) {
		o := Options{Key: c.Key, Create: true, Now: c.Now, SeqNow: c.SeqFloor}
		o.URL = emptyURL(t, o)
		return func() (store.Store, error) {
			a, err := openWithLongTimeouts(context.Background(), o)
			if err != nil {
				return nil, err
			}
			b, err := openWithLongTimeouts(context.Background(), o)
			return &pair{Store: a, other: b}, err
		}
	})
}
