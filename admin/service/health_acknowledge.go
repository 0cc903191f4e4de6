package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const opAcknowledge = "acknowledge"

// acknowledgeLogEntry is the relay log entry of an acknowledgement.
type acknowledgeLogEntry struct {
	logHeader
	ID     string   `json:"id"`
	Epochs []string `json:"epochs"` // identify the restores that it covers
}

// acknowledgement ends an active condition at the operator's request.
type acknowledgement func(*Local, context.Context, admin.AcknowledgeAction) (admin.AcknowledgeResult, error)

// acknowledgements has an entry for every kind that has [health.Kind.Acknowledge].
var acknowledgements = map[*health.Kind]acknowledgement{}

// registerAcknowledgement says how a condition is acknowledged. Call it from an init function
// beside the condition's check.
func registerAcknowledgement(kind *health.Kind, end acknowledgement) { acknowledgements[kind] = end }

// Acknowledge implements [admin.API].
func (l *Local) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.AcknowledgeResult{}, err
	}
	kind := health.Lookup(a.ID)
	if kind.ID != a.ID {
		return admin.AcknowledgeResult{}, fmt.Errorf("%w: there is no condition %.80q: see agentmbx relay admin conditions", errkind.ErrNotFound, a.ID)
	}
	if kind.Acknowledge == "" {
		return l.acknowledgeAlerts(ctx, a)
	}
	return acknowledgements[kind](l, ctx, a)
}

func init() { registerAcknowledgement(health.AlertUnconfirmed, (*Local).acknowledgeAlerts) }

// acknowledgeAlerts resolves the open alerts of a kind whose conditions are no longer active.
// For AlertUnconfirmed, it resolves all that the notice lists.
func (l *Local) acknowledgeAlerts(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	kind := health.Lookup(a.ID)
	s, err := l.runSurvey(ctx, true, checkedJobs...)
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	list := slices.DeleteFunc(s.ledger.ListAbsent(s.listActive()), func(c health.Condition) bool { return c.Kind != kind })
	errNone := fmt.Errorf("%w: %s cannot be acknowledged, because it ends when its cause is repaired: %s", errkind.ErrRefused, kind.ID, kind.Next)
	if kind == health.AlertUnconfirmed {
		list = l.monitor.Unconfirmed(s.ledger, s.listActive())
		errNone = fmt.Errorf("%w: no alert is waiting for a success", errkind.ErrNotFound)
	}
	if len(list) == 0 {
		return admin.AcknowledgeResult{}, errNone
	}
	return l.dismiss(ctx, a, func(tx store.Tx) (health.Condition, error) {
		return health.DescribeUnconfirmed(list), monitored{l}.storeAlerts(tx, health.Acknowledge(list, l.now()))
	})
}

// findActive returns a condition that a new survey finds. what completes the error "the relay does not report".
func (l *Local) findActive(ctx context.Context, kind *health.Kind, what string) (health.Condition, *survey, error) {
	s, err := l.runSurvey(ctx, true, checkedJobs...)
	if err != nil {
		return health.Condition{}, nil, err
	}
	at := slices.IndexFunc(s.found, func(c health.Condition) bool { return c.Kind == kind })
	if at < 0 {
		return health.Condition{}, nil, fmt.Errorf("%w: the relay does not report %s", errkind.ErrNotFound, what)
	}
	return s.found[at], s, nil
}

// dismiss logs an acknowledgement in one transaction with end, which ends a condition and returns
// it as it was.
func (l *Local) dismiss(ctx context.Context, a admin.AcknowledgeAction, end func(store.Tx) (health.Condition, error)) (admin.AcknowledgeResult, error) {
	result := admin.AcknowledgeResult{DryRun: a.DryRun}
	err := l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (any, error) {
		c, err := end(tx)
		if err != nil {
			return nil, err
		}
		result.Condition = l.exportCondition(c)
		epochs, err := acknowledgedEpochs(tx) // repeated, because only the latest entries are read
		return acknowledgeLogEntry{h, a.ID, epochs}, err
	})
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	l.monitor.Wake()
	return result, nil
}
