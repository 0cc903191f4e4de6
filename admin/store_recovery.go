package admin

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/internal/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

func (s *survey) checkRecovery(r store.Reader) error {
	c, _, err := degradedRecovery(r)
	s.add(c)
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
	restores, err := readLogEntries[backup.RestoreReceipt](r, "restore")
	restores = slices.DeleteFunc(restores, func(x backup.RestoreReceipt) bool { return len(x.Degraded) == 0 })
	if err != nil || len(restores) == 0 {
		return c, nil, err
	}
	acknowledged, err := readLogEntries[acknowledgeLogEntry](r, opAcknowledge)
	var losses []string
	for _, x := range restores {
		if !slices.ContainsFunc(acknowledged, func(a acknowledgeLogEntry) bool { return slices.Contains(a.Epochs, x.To) }) {
			epochs, losses = append(epochs, x.To), append(losses, x.Degraded...)
			c = health.RecoveryDegraded.Because("", strings.Join(losses, "; "))
			c.Since = storeio.Time(x.At)
		}
	}
	return c, epochs, err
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
