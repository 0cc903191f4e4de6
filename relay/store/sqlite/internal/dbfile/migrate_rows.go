package dbfile

import "github.com/agentmbx/agentmbx/relay/store/internal/tables"

// markLoggedDiscards marks the items discarded before schema 8, which only the relay
// log records as such.
func markLoggedDiscards(t *tables.Tx) error {
	return t.Conn.Query(func(r tables.Row) error {
		action, err := ParseItemsReceipt("discard", []byte(r.Text(0)))
		if err != nil {
			return nil // An unreadable log line must not keep the store from opening.
		}
		for _, g := range action.Groups {
			for _, it := range g.Items {
				// Another seq is another copy, such as one released after a restore.
				if err := t.Conn.Run(`UPDATE dedup AS d SET dropped = 1, outcome = 'discarded', dropped_at = ?`+
					tables.ByDedupKey+" AND seq = ? AND "+tables.ItemGone, r.Time(1), g.Sender, it.ID, g.Target, it.Seq); err != nil {
					return err
				}
			}
		}
		return nil
	}, "SELECT receipt, at FROM ops WHERE op = 'discard'")
}

// buildLineages indexes the rotations recorded before schema 7.
func buildLineages(t *tables.Tx) error {
	if err := t.Conn.Query(func(r tables.Row) error { return t.JoinLineages(tables.RotationOf(r)) }, "SELECT "+tables.RotationColumns+" FROM rotations"); err != nil {
		return err
	}
	return t.Conn.Run(tables.ClearIdleSenders)
}

// fingerprints fills in those of the keys that were enrolled before schema 3. They
// are hashes, which SQLite does not make.
func fingerprints(t *tables.Tx) error {
	keys, err := tables.Collect(t.Conn, tables.KeyOf, "SELECT host_pubkey FROM enrolments")
	if err != nil {
		return err
	}
	for _, k := range keys {
		if err := t.Conn.Run("UPDATE enrolments SET host_fp = ? WHERE host_pubkey = ?", k.Fingerprint(), k); err != nil {
			return err
		}
	}
	return nil
}
