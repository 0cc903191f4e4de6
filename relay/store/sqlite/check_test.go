package sqlite

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Other tests rely on Check, so it must detect each kind of fault.
//
//test:slow
func TestCheckFindsFaults(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, sql, want string }{
		{"queue items", "UPDATE seqs SET items = items + 1", "queue counter"},
		{"queue bytes", "UPDATE seqs SET bytes = bytes - 1", "queue counter"},
		{"queue row gone", "DELETE FROM seqs", "queue counter"},
		{"share", "UPDATE shares SET bytes = bytes + 1", "sender share counter"},
		{"share gone", "DELETE FROM shares", "sender share counter"},
		{"share without items", "INSERT INTO shares SELECT sender_pubkey, target_pubkey, 1, 1 FROM shares", "sender share counter"},
		{"account", "UPDATE accounts SET items = items + 1", "account counter"},
		{"account gone", "DELETE FROM accounts", "account counter"},
		{"account without items", "INSERT INTO accounts VALUES ('ghost', 1, 1)", "account counter"},
		{"total items", "UPDATE totals SET value = value + 1 WHERE name = 'items'", "stored total"},
		{"total bytes", "UPDATE totals SET value = value + 1 WHERE name = 'bytes'", "stored total"},
		{"total enrolments", "UPDATE totals SET value = value + 1 WHERE name = 'enrolments'", "stored total"},
		{"total gone", "DELETE FROM totals WHERE name = 'bytes'", "stored total"},
		{"size", "UPDATE items SET bytes = 7", "item size"},
		{"wire alone", "UPDATE items SET wire = x'00'", "item size"},
		{"held wire alone", "UPDATE quarantine SET wire = x'00'", "item size"},
		{"dedup hash", "UPDATE dedup SET wire_hash = zeroblob(32)", "does not match its dedup row"},
		{"index", `PRAGMA writable_schema = on; UPDATE sqlite_schema SET sql = replace(sql, '(accepted_at)', '(seq)')
			WHERE name = 'dedup_accepted'; PRAGMA writable_schema = reset`, "missing from index"},
		{"rotation without a lineage", "INSERT INTO rotations (old_pubkey, new_pubkey, host_name, record, at) VALUES (zeroblob(32), randomblob(32), 'h', x'00', 1)", "missing from its host's key history"},
		{"rollup", "PRAGMA ignore_check_constraints = on; INSERT INTO rollups VALUES (7, 0, 1, 1, 0, 0, 0, 0, 0, 0, 0)", "stats rollup has"},
		{"seq equals next_seq", "UPDATE seqs SET next_seq = 1", "item seq is beyond"},
		{"ack beyond the head", "INSERT INTO acked SELECT target_pubkey, next_seq FROM seqs", "ack is beyond"},
		{"acked and queued", "INSERT INTO acked SELECT target_pubkey, 1 FROM seqs", "acked item"},
		{"held item gone", "DELETE FROM quarantine", "queue counter"},
		{"held size", "UPDATE quarantine SET bytes = 7", "item size"},
		{"held seq equals next_seq", "UPDATE quarantine SET seq = 3", "item seq is beyond"},
		{"held and queued", "UPDATE quarantine SET seq = 1", "queued and held"},
		{"held counter", "UPDATE seqs SET held_bytes = held_bytes - 1", "queue's held counter"},
		{"held counter without items", `INSERT INTO seqs (target_pubkey, next_seq, items, bytes, held_items) VALUES (zeroblob(32), 9, 1, 1, 1)`, "queue's held counter"},
		{"oldest", "UPDATE seqs SET oldest = oldest + 1", "queue's oldest"},
		{"oldest of another item", "UPDATE items SET accepted_at = accepted_at + 1", "queue's oldest"},
		{"queue size", "PRAGMA ignore_check_constraints = on; UPDATE seqs SET mib = mib + 1", "queue's size in MiB"},
		{"total held", "UPDATE totals SET value = value + 1 WHERE name = 'held'", "total of held items"},
		{"total held gone", "DELETE FROM totals WHERE name = 'held'", "total of held items"},
		{"fingerprint", "UPDATE enrolments SET host_fp = upper(host_fp)", "has the wrong fingerprint"},
		{"fingerprint missing", "UPDATE enrolments SET host_fp = ''", "has the wrong fingerprint"},
		{"denial without a subject", "PRAGMA ignore_check_constraints = on; UPDATE deny SET host_fp = NULL", "denial has no host fingerprint or client id"},
		{"denial of an empty name", "UPDATE deny SET host_fp = ''", "denial has no host fingerprint or client id"},
		{"denial's number", "UPDATE sqlite_sequence SET seq = 0 WHERE name = 'deny'", "denial id is above"},
		{"last denial ID lost", "DELETE FROM sqlite_sequence WHERE name = 'deny'", "denial id is above"},
		{"credential without a name", "PRAGMA ignore_check_constraints = on; UPDATE enrolments SET client_id = ''", "id is empty"},
		{"deny list without a name", "PRAGMA ignore_check_constraints = on; INSERT INTO deny_lists VALUES ('', 's', 1, 1)", "id is empty"},
		{"total of deliveries", "UPDATE totals SET value = value + 1 WHERE name = 'pending deliveries'", "total of alert deliveries"},
		{"total of deliveries gone", "DELETE FROM totals WHERE name = 'failed deliveries'", "total of alert deliveries"},
		{"delivery gone", "DELETE FROM deliveries", "total of alert deliveries"},
		{"delivery with an invalid state", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET state = 'lost'", "alert delivery has an invalid state"},
		{"delivery never due", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET next_at = NULL", "alert delivery has an invalid state"},
		{"delivery ended and due", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET ended_at = 1", "alert delivery has an invalid state"},
		{"delivery in doubt and never started", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET state = 'needs-review', ended_at = 1, next_at = NULL", "alert delivery has an invalid state"},
		{"delivery without alerts", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET alerts = 0", "alert delivery has an invalid count"},
		{"delivery with a part too many", "PRAGMA ignore_check_constraints = on; UPDATE deliveries SET parts = 2, confirmed = 4", "alert delivery has an invalid count"},
		{"total of evidence", "UPDATE totals SET value = value + 1 WHERE name = 'pending evidence'", "total of evidence"},
		{"total of evidence gone", "DELETE FROM totals WHERE name = 'failed evidence'", "total of evidence"},
		{"new event gone", "DELETE FROM evidence_new", "total of evidence"},
		{"event gone", "DELETE FROM evidence_outbox", "total of evidence"},
		{"event's number", "UPDATE totals SET value = 1 WHERE name = 'evidence numbers'", "evidence event id"},
		{"duplicate event ID", "UPDATE evidence_new SET id = 2", "evidence event id"},
		{"last event ID lost", "DELETE FROM totals WHERE name = 'evidence numbers'", "evidence event id"},
		{"event with an invalid state", "PRAGMA ignore_check_constraints = on; UPDATE evidence_outbox SET state = 'lost'", "evidence event has an invalid state"},
		{"event in flight without a claim time", "PRAGMA ignore_check_constraints = on; UPDATE evidence_outbox SET state = 'in_flight'", "evidence event has an invalid state"},
		{"event delivered and pending", "PRAGMA ignore_check_constraints = on; UPDATE evidence_outbox SET delivered_at = 1", "evidence event has an invalid state"},
		{"listed sender gone", "DELETE FROM listed_senders", "missing from the index"},
		{"listed sender too many", "INSERT INTO listed_senders VALUES (zeroblob(32), zeroblob(32))", "not in any sender list"},
	}
	a, s := storetest.Key("a"), storetest.Key("s")
	at := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	st := mustOpen(t, testOptions(t.TempDir()))
	if err := st.Update(t.Context(), func(tx store.Tx) error {
		_, err := tx.Insert(storetest.Mail(a, s, "1", 100))
		_, err2 := tx.Insert(storetest.Mail(a, s, "2", 100))
		return errors.Join(err, err2, tx.Hold(a, 2, at, "operator", "reason"),
			tx.PutEnrolment(store.Enrolment{Key: a, Name: "alpha", Account: "acme", AuthorizedBy: "jwks", EnrolledAt: at}),
			tx.AddDenial(store.Denial{HostFP: "fp", Reason: "r", Source: "s", AddedAt: at}),
			tx.PutDelivery(store.Delivery{ID: "01", Channel: "ops", Kind: "kind", Alerts: 1, State: store.DeliveryPending, CreatedAt: at, NextAt: at}),
			tx.AddEvidence(event("a", at)), tx.AddEvidence(eventOf("1", at)),
			tx.PutSenderList(store.SenderList{Target: a, Senders: []wire.PublicKey{s}, IAT: at, Record: []byte("{}")}))
	}); err != nil {
		t.Fatal(err)
	}
	checkedClose(t, st)
	whole := readFile(t, st.path)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			writeFile(t, filepath.Join(dir, FileName), whole)
			st, err := Open(t.Context(), testOptions(dir))
			if err != nil {
				t.Fatal(err)
			}
			defer st.Close()
			if err := st.submitCall(t.Context(), &call{direct: func(c *tables.Conn) error { _, err := c.Exec(tt.sql); return err }}); err != nil {
				t.Fatalf("%s: %v", tt.sql, err)
			}
			err = st.Check(t.Context())
			if !errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("got %v; want a fault with %q", err, tt.want)
			}
			got := st.readAll(t.Context(), func(pages *tables.Conn) error {
				return st.readAll(t.Context(), func(rows *tables.Conn) error { return dbfile.Checker{}.RunParallel(t.Context(), pages, rows) })
			})
			if !errors.Is(got, store.ErrDamaged) || got.Error() != err.Error() {
				t.Errorf("on two connections: got %v; want %v", got, err)
			}
		})
	}
}

// A failed check cancels the work that runs beside it, and a passed one does not.
func TestCheckWhile(t *testing.T) {
	t.Parallel()
	for _, dump := range releasedSchemas(t) {
		err := openFile(t, modifiedDump(t, dump, "UPDATE items SET wire = x'00'")).CheckWhile(t.Context(), func(ctx context.Context) { <-ctx.Done() })
		if !errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), "item size") {
			t.Errorf("%s, damaged: got %v; want the wrong size", dump, err)
		}
		f := openFile(t, modifiedDump(t, dump))
		var during error
		err = f.CheckWhile(t.Context(), func(ctx context.Context) {
			removed := os.Remove(f.db.Path)
			_, err := f.Contents(ctx, ContentsOptions{Wires: true})
			during = errors.Join(removed, err)
		})
		if err != nil || during != nil {
			t.Errorf("%s: got %v and %v; want both to succeed", dump, err, during)
		}
	}
}

// PrepareRestore checks its result whether or not it merges a store.
func TestRenewChecksItsResult(t *testing.T) {
	t.Parallel()
	const dump = "testdata/schema_006.sql"
	for damage, want := range map[string]string{
		"UPDATE shares SET bytes = bytes + 1":                                   "sender share counter",
		"PRAGMA ignore_check_constraints = on; UPDATE items SET kind = 'other'": "CHECK constraint failed",
	} {
		for _, current := range []string{"", modifiedDump(t, dump)} {
			for _, disposable := range []bool{false, true} {
				_, err := PrepareRestore(t.Context(), modifiedDump(t, dump, damage), current, RestoreOptions{Epoch: "e", At: restoreTime, Disposable: disposable})
				if !errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), want) || errors.Is(err, ErrReplaced) != (current != "") {
					t.Errorf("%s, merging %q, disposable %v: got %v; want %q", damage, current, disposable, err, want)
				}
			}
		}
	}
}
