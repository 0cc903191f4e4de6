package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
)

const opAcknowledge = "acknowledge"

// acknowledgeLogEntry is the relay log entry of an acknowledgement.
type acknowledgeLogEntry struct {
	logHeader
	ID     string   `json:"id"`
	Epochs []string `json:"epochs"` // identify the restores that it covers
}

// Acknowledge implements [admin.API].
func (l *Local) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.AcknowledgeResult{}, err
	}
	switch kind := health.Lookup(a.ID); {
	case kind.ID != a.ID:
		return admin.AcknowledgeResult{}, fmt.Errorf("%w: there is no condition %.80q: see agentmbx relay admin conditions", admin.ErrNotFound, a.ID)
	case kind == health.StoreReplaced:
		return l.acceptStore(ctx, a)
	case kind == health.BucketUnset:
		return l.dismissBucket(ctx, a)
	case kind == health.BucketMailKept:
		return l.dismissKeptMail(ctx, a)
	case kind == health.BackupsStopped:
		return l.dismissStoppedBackups(ctx, a)
	case kind == health.DownloadsStopped:
		return l.dismissStoppedDownloads(ctx, a)
	case kind == health.MailExpiring:
		return l.acknowledgeExpiry(ctx, a)
	case kind != health.RecoveryDegraded:
		return l.acknowledgeAlerts(ctx, a, kind)
	}
	result := admin.AcknowledgeResult{DryRun: a.DryRun}
	err := l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (any, error) {
		c, epochs, err := degradedRecovery(tx)
		if err == nil && !c.Active() {
			err = fmt.Errorf("%w: no degraded recovery is waiting to be acknowledged", admin.ErrNotFound)
		}
		result.Condition = l.exportCondition(c)
		return acknowledgeLogEntry{h, a.ID, epochs}, err
	})
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	l.monitor.Wake()
	return result, nil
}

// acknowledgeAlerts resolves the open alerts of a kind whose conditions are no longer active.
// For AlertUnconfirmed, it resolves all that the notice lists.
func (l *Local) acknowledgeAlerts(ctx context.Context, a admin.AcknowledgeAction, kind *health.Kind) (admin.AcknowledgeResult, error) {
	s, err := l.runSurvey(ctx, true, checkedJobs...)
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	list := slices.DeleteFunc(s.ledger.ListAbsent(s.listActive()), func(c health.Condition) bool { return c.Kind != kind })
	errNone := fmt.Errorf("%w: %s cannot be acknowledged, because it ends when its cause is repaired: %s", admin.ErrRefused, kind.ID, kind.Next)
	if kind == health.AlertUnconfirmed {
		list = l.monitor.Unconfirmed(s.ledger, s.listActive())
		errNone = fmt.Errorf("%w: no alert is waiting for a success", admin.ErrNotFound)
	}
	if len(list) == 0 {
		return admin.AcknowledgeResult{}, errNone
	}
	err = l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, now time.Time, h logHeader) (any, error) {
		epochs, err := acknowledgedEpochs(tx) // repeated, because only the latest entries are read
		if err != nil {
			return nil, err
		}
		return acknowledgeLogEntry{h, a.ID, epochs}, monitored{l}.storeAlerts(tx, health.Acknowledge(list, now))
	})
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	l.monitor.Wake()
	return admin.AcknowledgeResult{Condition: l.exportCondition(health.DescribeUnconfirmed(list)), DryRun: a.DryRun}, nil
}
