package daemon

import (
	"cmp"
	"context"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// recordRetention updates state.BackupRetention. A full disk must not prevent a start or a reload,
// so a failure is only logged.
func (lr *liveRelay) recordRetention(ctx context.Context) {
	current := lr.current.Load().Retention()
	err := store.Record(ctx, lr.store, func(tx store.Tx) error {
		stored, err := store.StateJSON[config.Retention](tx, state.BackupRetention)
		if err != nil || stored == current {
			return err
		}
		return store.SetStateJSON(tx, state.BackupRetention, current)
	})
	if err != nil {
		lr.log.Warn("cannot record backup.keep and backup.keep_daily in the store; until the next reload or start, set them for commands on the stopped relay", "err", err)
	}
}

// adoptRelaySettings completes a command's settings with those that relays have stored.
func adoptRelaySettings(r store.Reader, s *config.Settings) error {
	agreed, errAgreed := service.ReplicaSettings(r)
	errAdopt := s.Adopt(agreed)
	retention, err := store.StateJSON[config.Retention](r, state.BackupRetention)
	s.AdoptRetention(retention)
	return cmp.Or(errAgreed, errAdopt, err)
}
