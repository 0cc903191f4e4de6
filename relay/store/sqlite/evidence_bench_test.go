package sqlite

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// BenchmarkClaimEvidence claims 32 new or failed events from a small and a large backlog.
// The cost should be the same.
func BenchmarkClaimEvidence(b *testing.B) {
	const numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) "
	for _, of := range []struct{ kind, query string }{
		{"new", "INSERT INTO evidence_new " + numbers + "SELECT i, randomblob(16), randomblob(16), 'host ' || i, 'type', NULL, 1000, randomblob(32), hex(randomblob(150)) FROM n"},
		{"failed", "INSERT INTO evidence_outbox (" + tables.EvidenceColumns + ") " + numbers + `SELECT i, randomblob(16), randomblob(16), 'host ' || i, i, 'type', 'metadata', 'session', 'host', 1,
			1000, randomblob(32), 'failed', 1, 2000, 1500, NULL, 'away', hex(randomblob(150)) FROM n`},
	} {
		for _, waiting := range []int{1_000, 1_000_000} {
			b.Run(fmt.Sprintf("%s/%d", of.kind, waiting), func(b *testing.B) {
				s, err := Open(b.Context(), testOptions(b.TempDir()))
				if err != nil {
					b.Fatal(err)
				}
				defer s.Close()
				if err := s.submitCall(b.Context(), &call{direct: func(c *tables.Conn) error {
					_, err := c.Exec(of.query, waiting)
					_, err2 := c.Exec("UPDATE totals SET value = ? WHERE name IN ('pending evidence', 'failed evidence', 'evidence numbers')", waiting)
					if err == nil {
						err = err2
					}
					return err
				}}); err != nil {
					b.Fatal(err)
				}
				if err := s.Maintain(b.Context()); err != nil { // checkpoint the rows out of the WAL
					b.Fatal(err)
				}
				for b.Loop() {
					if err := s.Update(b.Context(), func(tx store.Tx) error {
						due, err := tx.DueEvidence(faultTime, 32)
						if len(due) != 32 {
							b.Fatalf("got %d, %v; want 32", len(due), err)
						}
						for _, e := range due {
							if err := tx.MoveEvidence(withState(e, store.EvidenceInFlight, faultTime)); err != nil {
								return err
							}
						}
						return nil
					}); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
