package embedded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// Setting is the evidence configuration of the relay that last served a store. Commands
// that open the store follow it. Its JSON is the value of state.PolicyEvidence.
type Setting struct {
	On   bool          `json:"on"`
	File bool          `json:"file,omitempty"` // the sink is a SQLite file in the store's folder
	Keep time.Duration `json:"keep,omitempty"` // as in Options
	// Since is when the setting last changed; earlier events may be in another sink.
	Since time.Time `json:"since,omitzero"`
}

// ReadSetting returns the store's setting. If the store has none, as when version 0.6
// wrote it, found is false and On reports whether the store has ever recorded an event.
func ReadSetting(r store.Reader) (s Setting, found bool, err error) {
	p, err := r.Policy(state.PolicyEvidence, "")
	missing := errors.Is(err, store.ErrNotFound)
	if err != nil && !missing {
		return s, false, err
	}
	if missing {
		s.On, err = r.RecordsEvidence()
		return s, false, err
	}
	if json.Unmarshal(p.Value, &s) != nil {
		return Setting{On: true}, false, nil // keep recording until the next start rewrites the setting
	}
	return s, true, nil
}

// SaveSetting stores the setting of a relay that is starting, if it has changed. It sets Since.
func SaveSetting(ctx context.Context, st store.Store, s Setting, now time.Time) error {
	if !s.On {
		s = Setting{}
	}
	var old Setting
	var found bool
	if err := st.View(ctx, func(r store.Reader) (err error) { old, found, err = ReadSetting(r); return err }); err != nil {
		return fmt.Errorf("read the evidence setting: %w", err)
	}
	s.Since = old.Since
	needsFirstSetting := !found && s.On
	if s == old && !needsFirstSetting {
		return nil
	}
	if found {
		s.Since = backend.Millis(now)
	}
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := st.Update(ctx, func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: state.PolicyEvidence, Value: value, ChangedAt: backend.Millis(now)})
	}); err != nil {
		return fmt.Errorf("store the evidence setting: %w", err)
	}
	return nil
}
