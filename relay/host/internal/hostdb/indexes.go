package hostdb

import (
	"context"
	"maps"
	"slices"
)

// extraIndexes affect only speed. They are not a schema version, so older programs can still open
// host.db, and SQLite keeps the indexes up to date for them. A changed definition needs a new name.
var extraIndexes = map[string]string{
	"routes_on_their_way": "routes (fold, msg) WHERE " + onItsWay,
	"outbox_in_line":      "outbox (fold, msg) WHERE " + inLine,
	"audit_removals":      "audit (id) WHERE " + isRemoval,
	"outbox_over_quota":   "outbox (fold, msg) WHERE " + overQuota,
	"outbox_by_state":     "outbox (fold, state, msg)",
	"messages_by_sender":  "messages (sender) WHERE origin = ''",
	"messages_by_thread":  "messages (" + threadID + ")",
	"messages_by_parent":  "messages (" + parentID + ")",
}

// AddIndexes creates those of extraIndexes that are missing. Other processes can write between two of them.
func (d *DB) AddIndexes(ctx context.Context) error {
	existing, err := d.ReadValue(ctx, func(t *Tx) ([]string, error) {
		return t.Column[string]("SELECT name FROM sqlite_schema WHERE type = 'index'")
	})
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(extraIndexes)) {
		if slices.Contains(existing, name) {
			continue
		}
		create := func(t *Tx) error { return t.Exec("CREATE INDEX IF NOT EXISTS " + name + " ON " + extraIndexes[name]) }
		if err := d.Write(ctx, create); err != nil {
			return err
		}
	}
	return nil
}
