package file

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// BenchmarkClaim claims 32 events from a small and a large outbox. The cost should be the same.
func BenchmarkClaim(b *testing.B) {
	for _, waiting := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprintf("%d waiting", waiting), func(b *testing.B) {
			o := open(b, filepath.Join(b.TempDir(), "evidence.db"))
			now := backend.Now(o.Now)
			if _, err := o.db.ExecContext(b.Context(), `BEGIN;
				INSERT INTO outbox (event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, digest_scheme, payload_sha256, redaction_class,
					resource_type, resource_id, resource_version, occurred_at, available_at)
				WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?1)
				SELECT unhex(printf('%032x', i)), randomblob(16), 'run/' || i, i, 'evidence.v1', 'run.committed', 'sha256-jcs-v1', randomblob(32), 'metadata', 'session', 's', 1, i, ?2 FROM n;
				INSERT INTO payloads SELECT id, '{"text":"' || hex(randomblob(100)) || '"}' FROM outbox;
				COMMIT;
				PRAGMA wal_checkpoint(truncate)`, waiting, now.UnixMilli()); err != nil {
				b.Fatal(err)
			}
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
