package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ForgetAction removes enrolments.
type ForgetAction struct {
	Action
	Keys []wire.PublicKey `json:"keys"`
	// NotSeenSince, if set, skips the hosts that were seen or enrolled since then.
	NotSeenSince time.Time `json:"not_seen_since,omitzero"`
	DryRun       bool      `json:"dry_run,omitempty"`
}

// HostsResult has one outcome for each host of an action.
type HostsResult struct {
	Outcomes []relay.HostOutcome `json:"outcomes"`
	Done     int                 `json:"done"`
	Failed   int                 `json:"failed"`
	DryRun   bool                `json:"dry_run,omitempty"`
}

// Add appends and counts outcomes.
func (r *HostsResult) Add(outcomes ...relay.HostOutcome) {
	for _, o := range outcomes {
		r.Outcomes = append(r.Outcomes, o)
		if o.Done {
			r.Done++
		} else {
			r.Failed++
		}
	}
}

// Forget implements [API].
func (l *Local) Forget(ctx context.Context, a ForgetAction) (r HostsResult, err error) {
	if err := a.validate(reasonRequired); err != nil {
		return r, err
	}
	outcomes, err := l.o.Relay.ForgetHosts(ctx, a.Keys, a.NotSeenSince, a.toRelayAction(a.DryRun))
	r.DryRun = a.DryRun
	r.Add(outcomes...)
	return r, translateError(err)
}
