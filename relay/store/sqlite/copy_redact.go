package sqlite

import (
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// applicationIDOffset is where a file's header says whose database it is.
const applicationIDOffset = 68

// redactCopy takes out of the copy at path what is not to be in it. Tables are
// emptied whole, which writes over all of their pages: after the deletion of single
// rows there are scraps of what SQLite had moved from page to page. What stays is
// read again from the store that was copied. Evidence that nobody has claimed has a
// table of its own, which stays as it is.
func redactCopy(from *conn, path string, o CopyOptions) (err error) {
	c, err := dbfile.Open(path, "rw", []string{"journal_mode(off)", "synchronous(off)", "trusted_schema(off)", "secure_delete(on)"})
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
	t := tables.NewTx(c, nil, nil)
	if !o.Redact {
		if err := from.Query(func(r row) error { return t.PutDelivery(tables.DeliveryOf(r)) },
			"SELECT "+tables.DeliveryColumns+" FROM deliveries WHERE state IN "+dbfile.KeptDeliveryStates); err != nil {
			return err
		}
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

// keepEvidence puts back what was not delivered. A store that is lost may have
// projected some of it since: a sink knows an event that comes again.
func keepEvidence(from *conn, t *tx) error {
	for _, undelivered := range []string{tables.EvidenceWaits, "state = 'in_flight'", "state = 'poison'"} {
		if err := from.Query(func(r row) error { return t.InsertEvidence(tables.EvidenceOf(r)) }, tables.SelectEvidence+undelivered); err != nil {
			return err
		}
	}
	return nil
}

// stateConfig names the state row of a backup that holds CopyOptions.Config. A live
// store never has it.
const stateConfig = "config-file"

func putConfig(t *tx, file []byte) error {
	if len(file) == 0 {
		return nil
	}
	return t.SetJSON(stateConfig, file)
}

// TakeConfig returns the configuration file in a private copy of a backup, or nil, and
// erases it from the copy, so that a later unencrypted backup cannot contain its secrets.
func TakeConfig(path string, schema int) (file []byte, err error) {
	if schema < 2 { // no state table
		return nil, nil
	}
	err = dbfile.With(path, []string{"journal_mode(delete)", "trusted_schema(off)", "secure_delete(on)"}, func(c *conn) error {
		return c.Query(func(r row) error { return json.Unmarshal([]byte(r.Text(0)), &file) }, "DELETE FROM state WHERE name = ? RETURNING value", stateConfig)
	})
	return file, err
}
