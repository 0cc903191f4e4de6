package service

import (
	"bytes"
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/logtext"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// changesOfAKind limits each kind by itself, so that routine entries cannot hide a rare one.
const changesOfAKind = 10

// describeTheft returns what it could read, even with an error.
func (l *Local) describeTheft(ctx context.Context, t relay.RevokedToken) (*admin.TokenTheft, error) {
	var theft admin.TokenTheft
	gaps, errGaps := admin.LogGaps(ctx, l, admin.LogFilter{Since: t.FirstCreated()})
	err := l.view(ctx, func(snap *snapshot) error {
		theft = admin.TokenTheft{Changes: []admin.TokenChange{}, Omitted: map[string]int{}, LogGaps: gaps}
		hosts, errHosts := snap.relay.HostsAdmittedBy(snap.Reader, t)
		theft.Hosts = append([]relay.JoinRequest{}, hosts...)
		return errors.Join(errHosts, readTheftChanges(ctx, &theft, snap, t), readUnloggedChanges(&theft, snap))
	})
	return &theft, errors.Join(errGaps, err)
}

func readTheftChanges(ctx context.Context, theft *admin.TokenTheft, snap *snapshot, t relay.RevokedToken) error {
	listed := map[string]int{}
	return snap.scanLog(ctx, admin.LogFilter{Limit: admin.LogBatch}, func(o store.Op) bool {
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
			theft.Changes = append(theft.Changes, admin.TokenChange{ID: o.ID, At: o.At, Op: o.Op, Actor: actor, Summary: summary})
		}
		return true
	})
}
