package sqlite

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// applicationIDOffset is the position of the application ID in an SQLite header.
const applicationIDOffset = 68

// redactedRows selects the rows that a redacted copy keeps. Items are omitted whole: their
// senders signed the subjects, so a restore could not deliver them with those removed.
var redactedRows = map[string]string{
	"items": "false", "quarantine": "false", "shares": "false", "accounts": "false", "deliveries": "false",
	"evidence_outbox": "state <> 'delivered' AND redaction_class = 'metadata'",
	"state":           "NOT " + state.Where(func(k state.Kind) bool { return k.Redact == state.Remove }),
}

// forgetRedacted updates the dedup rows and counters of a copy of src that has only the
// redactedRows. After a restore, senders can push the queued items again, but not the held ones.
func forgetRedacted(ctx context.Context, c *tables.Conn, src dump.Source) error {
	for table, change := range map[string]string{"items": "DELETE FROM dedup", "quarantine": "UPDATE dedup SET dropped = 1, outcome = 'unknown'"} {
		t := dump.Table{Name: table, Columns: []string{"item_id", "target_pubkey", "seq"}, Key: []string{"target_pubkey", "seq"}}
		if err := src(ctx, t, func(r dump.Row) error {
			return c.Run(change+" WHERE item_id = ? AND target_pubkey = ? AND seq = ?", r[0], r[1], r[2])
		}); err != nil {
			return err
		}
	}
	return c.Drain("UPDATE seqs SET items = 0, bytes = 0, mib = 0, held_items = 0, held_bytes = 0, oldest = NULL",
		"UPDATE totals SET value = 0 WHERE name IN ('items', 'bytes', 'held')",
		`UPDATE totals SET value = (SELECT count(*) FROM evidence_outbox WHERE state || ' evidence' = name)
			+ (SELECT count(*) FROM evidence_new WHERE name = 'pending evidence') WHERE name LIKE '% evidence'`)
}

// redactCopy removes the alerts, alert deliveries and evidence that the copy at path must
// not contain. It empties whole tables, which is quicker than deleting most of their rows,
// and reinserts the rows to keep from the source store. Unclaimed evidence is in a separate
// table, which is left unchanged.
func redactCopy(from *tables.Conn, path string, o CopyOptions) (err error) {
	c, err := dbfile.Open(path, "rw", []string{"journal_mode(off)", "synchronous(off)", "trusted_schema(off)"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	for _, q := range []string{"BEGIN IMMEDIATE", "DELETE FROM alerts", "DELETE FROM deliveries", "UPDATE totals SET value = 0 WHERE name LIKE '% deliveries'",
		"UPDATE totals SET value = value - (SELECT count(*) FROM evidence_outbox WHERE " + tables.EvidenceWaits + " AND state = 'pending') WHERE name = 'pending evidence'",
		"UPDATE totals SET value = 0 WHERE name IN ('in_flight evidence', 'delivered evidence', 'failed evidence', 'poison evidence')", "DELETE FROM evidence_outbox"} {
		if err := c.Run(q); err != nil {
			return err
		}
	}
	if _, err := dbfile.DropStatistics(c); err != nil {
		return err
	}
	t := tables.NewTx(c, nil, nil)
	if err := from.Query(func(r tables.Row) error { return t.PutDelivery(tables.DeliveryOf(r)) },
		"SELECT "+tables.DeliveryColumns+" FROM deliveries WHERE state IN "+dbfile.KeptDeliveryStates); err != nil {
		return err
	}
	if err := errors.Join(keepEvidence(from, t), putConfig(t, o.Config)); err != nil {
		return err
	}
	if err := t.FlushCounters(); err != nil {
		return err
	}
	if err := vacuumFreePages(c, 0); err != nil {
		return err
	}
	return c.Run("COMMIT")
}

// keepEvidence reinserts the undelivered events. The store may project some of them before
// it is lost, but that is safe because sinks recognise duplicates.
func keepEvidence(from *tables.Conn, t *tables.Tx) error {
	for _, undelivered := range []string{tables.EvidenceWaits, "state = 'in_flight'", "state = 'poison'"} {
		if err := from.Query(func(r tables.Row) error { return t.InsertEvidence(tables.EvidenceOf(r)) }, tables.SelectEvidence+undelivered); err != nil {
			return err
		}
	}
	return nil
}

func putConfig(t *tables.Tx, file []byte) error {
	if len(file) == 0 {
		return nil
	}
	return t.SetJSON(state.ConfigFile, file)
}

// TakeConfig returns the configuration file in a private copy of a backup, or nil, and
// erases it from the copy, so that a later unencrypted backup cannot contain its secrets.
func TakeConfig(path string, schema int) (file []byte, err error) {
	if schema < 2 { // no state table
		return nil, nil
	}
	err = dbfile.With(path, []string{"journal_mode(delete)", "trusted_schema(off)", "secure_delete(on)"}, func(c *tables.Conn) error {
		return c.Query(func(r tables.Row) error { return json.Unmarshal([]byte(r.Text(0)), &file) }, "DELETE FROM state WHERE name = ? RETURNING value", state.ConfigFile)
	})
	return file, err
}
