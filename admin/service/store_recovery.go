package service

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func (s *survey) checkRecovery(r store.Reader) error {
	c, _, err := degradedRecovery(r)
	s.add(c)
	if why := s.l.parts.RestoreFromProblem; why != "" {
		s.add(health.RestoreFromFailed.Because("", why))
	}
	return err
}

func isRecoveryDegraded(r store.Reader) (bool, error) {
	c, _, err := degradedRecovery(r)
	return c.Active(), err
}

// recentRestores is how many restores degradedRecovery considers.
const recentRestores = 10

// degradedRecovery finds the degraded restores that the operator has not acknowledged, and
// returns their epochs. It reads only the relay log, which backups and restores preserve.
func degradedRecovery(r store.Reader) (c health.Condition, epochs []string, err error) {
	c = health.RecoveryDegraded.If(false)
	restores, err := readLogEntries[restore.Receipt](r, "restore")
	restores = slices.DeleteFunc(restores, func(x restore.Receipt) bool { return len(x.Degraded) == 0 })
	if err != nil || len(restores) == 0 {
		return c, nil, err
	}
	acknowledged, err := acknowledgedEpochs(r)
	var losses []string
	for _, x := range restores {
		if !slices.Contains(acknowledged, x.To) {
			epochs, losses = append(epochs, x.To), append(losses, x.Degraded...)
			c = health.RecoveryDegraded.Because("", strings.Join(losses, "; "))
			c.Since = store.Time(x.At)
		}
	}
	return c, epochs, err
}

func init() { registerAcknowledgement(health.RecoveryDegraded, (*Local).acknowledgeRecovery) }

// acknowledgeRecovery ends the condition RecoveryDegraded.
func (l *Local) acknowledgeRecovery(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	result := admin.AcknowledgeResult{DryRun: a.DryRun}
	err := l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (any, error) {
		c, epochs, err := degradedRecovery(tx)
		if err == nil && !c.Active() {
			err = fmt.Errorf("%w: no degraded recovery is waiting to be acknowledged", errkind.ErrNotFound)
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

// acknowledgedEpochs returns the epochs of the restores that the latest acknowledgements cover.
func acknowledgedEpochs(r store.Reader) ([]string, error) {
	entries, err := readLogEntries[acknowledgeLogEntry](r, opAcknowledge)
	epochs := []string{}
	for _, e := range entries {
		epochs = append(epochs, e.Epochs...)
	}
	slices.Sort(epochs)
	return slices.Compact(epochs), err
}

// readLogEntries decodes the newest recentRestores entries of a kind, newest first.
func readLogEntries[T any](r store.Reader, op string) (list []T, err error) {
	rows, err := r.Log(op, 0, recentRestores)
	for _, row := range rows {
		var entry T
		if json.Unmarshal(row.Receipt, &entry) == nil { // an imported entry may have another form
			list = append(list, entry)
		}
	}
	return list, err
}
