package store

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/state"
)

// ClockSuspected reports whether a clock jump is recorded. Until it is cleared, jobs must
// not delete anything because of its age.
func ClockSuspected(r Reader) (bool, error) {
	_, err := r.State(state.ClockJump)
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// AdvanceHeartbeat sets the heartbeat for a command, such as a restore, that does not
// check the clock. It keeps the old heartbeat, so that the next start still detects a jump.
func AdvanceHeartbeat(tx Tx, now time.Time) error {
	in, err := tx.Info()
	if err != nil {
		return err
	}
	last, err := LastServed(tx, in)
	if err != nil {
		return err
	}
	if last.Year() > 1 && now.Sub(last) > 10*time.Minute {
		value, err := json.Marshal(last)
		if err != nil {
			return err
		}
		if err := tx.SetState(state.LastServed, value); err != nil {
			return err
		}
	}
	return tx.SetHeartbeat(now)
}

// LastServed returns the last heartbeat that a running relay wrote.
func LastServed(r Reader, in Info) (time.Time, error) {
	value, err := r.State(state.LastServed)
	if errors.Is(err, ErrNotFound) {
		return in.Heartbeat, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	var last time.Time
	if json.Unmarshal(value, &last) != nil {
		return time.UnixMilli(0), nil // unknown, so the clock is not trusted
	}
	if last.After(in.Heartbeat) {
		return in.Heartbeat, nil
	}
	return last, nil
}
