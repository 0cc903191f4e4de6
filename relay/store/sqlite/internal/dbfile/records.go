package dbfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of the state rows that a restore uses.
const (
	StateRestoredPaths = "restored_paths" // path -> time
	StateIssuerKeys    = "jwks"           // the issuer's keys; a restore must not bring back a withdrawn one
	StateJobRequest    = "job-wanted:"    // followed by a job name: run it regardless of its schedule
)

// RestoredPaths returns the paths that MBX_RELAY_RESTORE_FROM restored, with their times.
func RestoredPaths(r tables.Reader) (map[string]time.Time, error) {
	value, err := r.State(StateRestoredPaths)
	if errors.Is(err, store.ErrNotFound) {
		return map[string]time.Time{}, nil
	}
	if err != nil {
		return nil, err
	}
	return DecodeRestoredPaths(value)
}

// DecodeRestoredPaths parses the value of StateRestoredPaths.
func DecodeRestoredPaths(value []byte) (paths map[string]time.Time, err error) {
	if err := json.Unmarshal(value, &paths); err != nil || paths == nil {
		return nil, tables.Tag(fmt.Errorf("the list of restored paths cannot be read: %.100q", value), tables.ErrDamaged)
	}
	return paths, nil
}

// KeptDeliveryStates lists the states of the alert deliveries that a copy keeps: those
// whose outcome is unknown or that wait for the operator's decision.
const KeptDeliveryStates = "('sending', 'failed', 'needs-review')"

// MaxDenialID leaves ids for new denials: SQLite refuses inserts after the largest one.
const MaxDenialID = 1 << 53

// MaxTime is the last millisecond of the year 9999, the latest time that a record can hold.
const MaxTime = 253402300799999

// TimeInRange reports whether a time in Unix milliseconds is between 1970 and 9999.
func TimeInRange(ms int64) bool { return 0 <= ms && ms <= MaxTime }

// ItemsReceipt is the log entry for items that an operator discarded or released.
type ItemsReceipt struct {
	V      int    `json:"v"`
	Type   string `json:"type"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	Items  int    `json:"items"` // total count
	Groups []struct {
		Target wire.PublicKey `json:"target"`
		Sender wire.PublicKey `json:"sender"`
		Items  []struct {
			ID  string `json:"id"`
			Seq int64  `json:"seq"`
		} `json:"items"`
	} `json:"groups"`
	At time.Time `json:"-"` // the log entry's time; set by the caller
}

// ParseItemsReceipt parses and validates the receipt of a log entry of kind op.
func ParseItemsReceipt(op string, receipt []byte) (d *ItemsReceipt, err error) {
	d = &ItemsReceipt{}
	if err := json.Unmarshal(receipt, d); err != nil {
		return d, err
	}
	if d.V != 1 || d.Type != "relay-"+op {
		return d, fmt.Errorf("unexpected type %q or version %d", d.Type, d.V)
	}
	n := 0
	for _, g := range d.Groups {
		for _, it := range g.Items {
			if it.ID == "" || g.Target.IsZero() || g.Sender.IsZero() {
				return d, fmt.Errorf("an item has no id, target or sender")
			}
		}
		n += len(g.Items)
	}
	if n != d.Items {
		return d, fmt.Errorf("the entry lists %d items, expected %d", n, d.Items)
	}
	return d, nil
}
