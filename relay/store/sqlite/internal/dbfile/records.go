package dbfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// RestoredPaths returns the paths that MBX_RELAY_RESTORE_FROM restored, with their times.
func RestoredPaths(r tables.Reader) (map[string]time.Time, error) {
	value, err := r.State(state.RestoredPaths)
	if errors.Is(err, store.ErrNotFound) {
		return map[string]time.Time{}, nil
	}
	if err != nil {
		return nil, err
	}
	return DecodeRestoredPaths(value)
}

// DecodeRestoredPaths parses the value of state.RestoredPaths.
func DecodeRestoredPaths(value []byte) (paths map[string]time.Time, err error) {
	if err := json.Unmarshal(value, &paths); err != nil || paths == nil {
		return nil, tables.Tag(fmt.Errorf("the list of restored paths cannot be read: %.100q", value), store.ErrDamaged)
	}
	return paths, nil
}

// KeptDeliveryStates lists the states of the alert deliveries that a copy keeps: those
// whose outcome is unknown or that wait for the operator's decision.
const KeptDeliveryStates = "('sending', 'failed', 'needs-review')"
