package relay

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Maintenance describes a period in which the relay refuses pushes. Pulls, acks
// and enrolments continue.
type Maintenance struct {
	Since  time.Time `json:"since"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"`
}

// String describes the period for the operator. The result is untrusted text.
func (m Maintenance) String() string {
	return fmt.Sprintf("on since %s, by %s: %s", wire.FormatTime(m.Since), m.Actor, m.Reason)
}

// maintenanceProblem is shown to anyone who reads /readyz, so it omits the reason.
const maintenanceProblem = "maintenance mode is on: new mail is refused"

var errMaintenance = &Error{
	Kind: Unavailable, Code: "MAINTENANCE", Text: "the relay is in maintenance and accepts no new mail; try again later",
	RetryAfter: 30 * time.Second,
}

// ReadMaintenance returns the current maintenance period, or nil if the mode is off.
func ReadMaintenance(v store.Reader) (*Maintenance, error) {
	m, on, err := readPolicy[Maintenance](v, state.PolicyMaintenance, "")
	if !on {
		return nil, err
	}
	return &m, nil
}

func checkNotInMaintenance(v store.Reader) error {
	m, err := ReadMaintenance(v)
	if m != nil {
		return errMaintenance
	}
	return err
}

// SetMaintenance turns maintenance mode on or off. It returns the resulting state,
// nil for off, and whether it changed. No push is accepted after it is turned on.
func (r *Control) SetMaintenance(ctx context.Context, on bool, act Action) (m *Maintenance, changed bool, err error) {
	err = r.runAdminAction(ctx, "maintenance", act, func(tx *txn, entry *actionEntry) (bool, error) {
		if m, err = ReadMaintenance(tx); err != nil {
			return false, err
		}
		changed = on != (m != nil)
		if !changed {
			return false, nil
		}
		entry.Change = struct {
			On bool `json:"on"`
		}{on}
		if !on {
			m = nil
			return true, tx.removePolicy(state.PolicyMaintenance, "")
		}
		m = &Maintenance{Since: entry.at, Actor: act.Actor, Reason: act.Reason}
		return true, tx.setPolicy(state.PolicyMaintenance, "", m)
	})
	r.rates.recheckMaintenance()
	return m, changed, err
}
