package relay

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Move is the operator's announcement of the relay's new URL.
type Move struct {
	URL   string    `json:"url"`
	Since time.Time `json:"since,omitzero"` // the policy's time, which increases even if the clock does not
}

var errNoMove = newError(NotFound, "NO_MOVE", "this relay has announced no new URL")

// ReadMove returns the current announcement, or nil if there is none.
func ReadMove(v store.Reader) (*Move, error) {
	p, err := v.Policy(state.PolicyMove, "")
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	m, err := decodePolicy[Move](p)
	m.Since = p.ChangedAt
	return &m, err
}

// SetMove announces url, which the caller has validated, or withdraws the announcement if
// url is "". It returns the resulting announcement, and whether it changed.
//
// Announcing the same URL again renews its time. A restore can bring back an announcement
// that hosts refuse, because they have followed a newer one.
func (r *Control) SetMove(ctx context.Context, url string, act Action) (m *Move, changed bool, err error) {
	err = r.runAdminAction(ctx, "move", act, func(tx *txn, entry *actionEntry) (bool, error) {
		m, err = ReadMove(tx)
		changed = m != nil || url != ""
		if err != nil || !changed {
			return false, err
		}
		entry.Change = Move{URL: url}
		tx.WakeAll() // see PullQuery.WatchInfo
		if url == "" {
			m = nil
			return true, tx.removePolicy(state.PolicyMove, "")
		}
		if err = tx.setPolicy(state.PolicyMove, "", entry.Change); err == nil {
			m, err = ReadMove(tx)
		}
		return true, err
	})
	if changed {
		r.polls.WakeAll()
	}
	return m, changed, err
}

// ProveURL signs the current announcement together with a host's nonce, which is not empty. Without
// an announcement it signs publicURL, unless that is "". Hosts trust that URL, so it must come from the operator.
func (r *Relay) ProveURL(ctx context.Context, nonce, publicURL string) ([]byte, error) {
	m, err := store.View(ctx, r.store, ReadMove)
	if err != nil {
		return nil, storeError(err)
	}
	if m == nil {
		m = &Move{URL: publicURL, Since: time.UnixMilli(0)}
	}
	if m.URL == "" {
		return nil, errNoMove
	}
	return wire.Move{URL: m.URL, At: m.Since, Nonce: nonce}.Sign(r.key), nil
}

// HasMoved reports whether a host was last seen using the announced URL.
func (m *Move) HasMoved(v store.Reader, key wire.PublicKey) (bool, error) {
	s, err := readLegacyState(v, key)
	return s.MovedTo == m.URL, err
}

// RecordURL notes whether the URL that a caller uses is the announced one. It writes only
// when that changes. A failure does not concern the caller, so it is reported as a fault.
func (r *Relay) RecordURL(ctx context.Context, caller Caller, m *SignedMove, used string) {
	if used != m.URL {
		used = ""
	}
	s, err := r.viewLegacyState(ctx, caller.Key)
	if err == nil && s.MovedTo != used {
		err = r.update(ctx, func(tx *txn) error {
			return tx.editLegacyState(caller.Key, func(s *legacyState) { s.MovedTo = used })
		})
	}
	if ctx.Err() == nil {
		fault.Task(r.log, "record which hosts use the new URL", fault.Cause(err))
	}
}

// SignedMove is an announcement as hosts get it.
type SignedMove struct {
	URL    string
	Signed []byte // see wire.Move
}
