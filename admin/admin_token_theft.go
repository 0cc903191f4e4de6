package admin

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/logtext"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// TokenTheft lists what a stolen token and its descendants have done, which their revocation does not undo.
type TokenTheft struct {
	// Hosts are those that they have approved or invited, and that still have access.
	Hosts []relay.JoinRequest `json:"hosts"`
	// Changes are their entries in the relay log, newest first, except those that create tokens and invites.
	Changes []TokenChange `json:"changes"`
	// Omitted counts the older entries of each kind that Changes leaves out.
	Omitted map[string]int `json:"omitted,omitempty"`

	// LogGaps are the periods in the token's life for which Changes may be incomplete.
	LogGaps []backup.LogGap `json:"log_gaps,omitempty"`
	// Unattributed are the blocks and revocations of those periods, newest first. The token may have made any of them.
	Unattributed []UnloggedChange `json:"unattributed,omitempty"`
	// UnattributedOmitted counts the older ones of each kind that Unattributed leaves out.
	UnattributedOmitted map[string]int `json:"unattributed_omitted,omitempty"`
}

// TokenChange summarises an entry of the relay log. Actor and Summary are untrusted text.
type TokenChange struct {
	ID      int64     `json:"id"`
	At      time.Time `json:"at"`
	Op      string    `json:"op"`
	Actor   string    `json:"actor"`
	Summary string    `json:"summary"`
}

// changesOfAKind limits each kind by itself, so that routine entries cannot hide a rare one.
const changesOfAKind = 10

// describeTheft returns what it could read, even with an error.
func (l *Local) describeTheft(ctx context.Context, t relay.RevokedToken) (*TokenTheft, error) {
	var theft TokenTheft
	gaps, errGaps := LogGaps(ctx, l, LogFilter{Since: t.FirstCreated()})
	err := l.view(ctx, func(snap *snapshot) error {
		theft = TokenTheft{Changes: []TokenChange{}, Omitted: map[string]int{}, LogGaps: gaps}
		hosts, errHosts := snap.relay.HostsAdmittedBy(snap.Reader, t)
		theft.Hosts = append([]relay.JoinRequest{}, hosts...)
		return errors.Join(errHosts, theft.readChanges(ctx, snap, t), theft.readUnlogged(snap))
	})
	return &theft, errors.Join(errGaps, err)
}

func (theft *TokenTheft) readChanges(ctx context.Context, snap *snapshot, t relay.RevokedToken) error {
	listed := map[string]int{}
	return snap.scanLog(ctx, LogFilter{Limit: logBatch}, func(o store.Op) bool {
		givesAccess := o.Op == "token-create" || o.Op == "invite-create"
		if givesAccess || !bytes.Contains(o.Receipt, []byte(`"token:`)) {
			return true
		}
		actor, summary := logtext.Summarise(o.Receipt)
		switch {
		case !t.Acted(actor, o.At):
		case listed[o.Op] == changesOfAKind:
			theft.Omitted[o.Op]++
		default:
			listed[o.Op]++
			theft.Changes = append(theft.Changes, TokenChange{o.ID, o.At, o.Op, actor, summary})
		}
		return true
	})
}
