// Package rows reads and writes the JSON values that a relay keeps in its store: state
// rows, relay log entries and the entries that replicas share.
package rows

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
)

// PruneBatch is how many expired entries one transaction removes.
const PruneBatch = 100

// ReadState decodes a state row. It returns the zero value if the row is missing or
// malformed, so use it only for data that is safe to lose.
func ReadState[T any](v store.Reader, name string) (T, error) {
	var value, zero T
	b, err := v.State(name)
	if errors.Is(err, store.ErrNotFound) {
		return zero, nil
	}
	if err != nil || json.Unmarshal(b, &value) != nil {
		return zero, err
	}
	return value, nil
}

// PutState stores value as JSON in a state row.
func PutState(tx store.Tx, name string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.SetState(name, b)
}

// AppendLog adds value as JSON to the relay log.
func AppendLog(tx store.Tx, at time.Time, op string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.AppendLog(at, op, b)
}

// PutEntry stores value as JSON in a shared store, and removes some expired entries of
// its kind.
func PutEntry(tx store.Tx, kind, key string, value any, life time.Duration) error {
	shared, err := capability.Require[store.SharedTx](tx)
	if err != nil {
		return err
	}
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	now, err := shared.Now()
	if err != nil {
		return err
	}
	if _, err := shared.PruneEntries(kind, now, PruneBatch); err != nil {
		return err
	}
	return shared.PutEntry(store.Entry{Kind: kind, Key: key, Value: b, Expires: now.Add(life)})
}
