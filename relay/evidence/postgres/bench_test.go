package postgres

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// BenchmarkClaim claims 32 events from a small and a large outbox. The cost should be the same.
func BenchmarkClaim(b *testing.B) {
	for _, waiting := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprintf("%d waiting", waiting), func(b *testing.B) {
			d := migrated(b)
			now := time.Now()
			d.server.Exec(b, d.admin, fmt.Sprintf(`INSERT INTO evidence.outbox (event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, digest_scheme, payload_sha256,
				redaction_class, resource_type, resource_id, resource_version, occurred_at, available_at, payload)
				SELECT gen_random_uuid(), gen_random_uuid(), 'run/' || i, i, 'evidence.v1', 'run.committed', 'sha256-jcs-v1', repeat('0', 64), 'metadata', 'session', 's', 1,
				now(), '%s', '{"text":"' || repeat('x', 200) || '"}' FROM generate_series(1, %d) i`, now.Add(-time.Second).Format(time.RFC3339Nano), waiting))
			d.server.Exec(b, d.admin, "CHECKPOINT")
			o := d.outbox(b)
			for b.Loop() {
				rows, err := o.Claim(b.Context(), 32, now)
				if err != nil || len(rows) != 32 {
					b.Fatalf("got %d, %v; want 32", len(rows), err)
				}
				b.StopTimer()
				now = now.Add(time.Millisecond) // requeue them behind the others
				var back []evidence.Outcome
				for _, r := range rows {
					back = append(back, evidence.Outcome{ID: r.ID, Attempts: r.Attempts, ClaimedAt: r.ClaimedAt, State: evidence.Failed, AvailableAt: now})
				}
				if done, err := o.Finish(b.Context(), back); err != nil || done != 32 {
					b.Fatalf("finish: got %d, %v; want 32", done, err)
				}
				b.StartTimer()
			}
		})
	}
}

// BenchmarkWrite measures the cost of adding events to an application's transaction.
func BenchmarkWrite(b *testing.B) {
	d := migrated(b)
	d.server.Exec(b, d.admin, "CREATE TABLE IF NOT EXISTS runs (id int); GRANT ALL ON runs TO ibex_app")
	conn := d.connect(b, d.login(b, AppRole))
	if _, err := conn.Exec(b.Context(), "SET ROLE ibex_app"); err != nil {
		b.Fatal(err)
	}
	for _, n := range []int{0, 1, 10} {
		b.Run(fmt.Sprintf("%d events", n), func(b *testing.B) {
			for b.Loop() {
				if err := pgx.BeginFunc(b.Context(), conn, func(tx pgx.Tx) error {
					if err := SetOrg(b.Context(), tx, org); err != nil {
						return err
					}
					if _, err := tx.Exec(b.Context(), "INSERT INTO runs VALUES (1)"); err != nil {
						return err
					}
					_, err := Write(b.Context(), tx, events(n)...)
					return err
				}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkPut writes events in a transaction of their own, as "evidence put" does.
func BenchmarkPut(b *testing.B) {
	for _, n := range []int{1, 500} {
		b.Run(fmt.Sprintf("%d events", n), func(b *testing.B) {
			p := migrated(b).producer(b)
			for b.Loop() {
				if written, err := p.Put(b.Context(), events(n)); written != n || err != nil {
					b.Fatalf("got %d, %v; want %d", written, err, n)
				}
			}
		})
	}
}
