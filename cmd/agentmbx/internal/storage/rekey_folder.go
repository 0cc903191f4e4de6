package storage

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// planRekey runs the transaction of a rekey and rolls it back.
func planRekey(ctx context.Context, st *sqlite.Store, from wire.PublicKey, to wire.PrivateKey) (plan sqlite.Rekeyed, err error) {
	rollBack := errors.New("dry run")
	_, err = st.RekeyThen(ctx, from, to, time.Now(), cmdutil.Actor(), "", func(_ store.Tx, r sqlite.Rekeyed) error {
		plan = r
		return rollBack
	})
	if errors.Is(err, rollBack) {
		return plan, nil
	}
	return plan, err
}

// undoStagedKey withdraws the staged key, unless the store was bound to it despite the error.
func undoStagedKey(st *sqlite.Store, dir string) error {
	bound, err := BoundTo(context.Background(), st)
	if err != nil {
		return err
	}
	_, _, err = relay.FinishRekey(dir, bound)
	return err
}

// finishInterruptedRekey finishes a rekey that a crash interrupted. The caller must hold
// the store's lock, and load the key only afterwards.
func finishInterruptedRekey(dir string, log *slog.Logger) error {
	if !relay.KeyStaged(dir) {
		return nil
	}
	exists, err := sqlite.Exists(dir)
	if err != nil || !exists {
		return err
	}
	in, err := sqlite.InfoAtRest(dir)
	if err != nil {
		return err
	}
	finished, kept, err := relay.FinishRekey(dir, in.RelayKey)
	if finished {
		log.Warn("finished an interrupted rekey", "fingerprint", in.RelayKey.Fingerprint(), "old_key", kept)
	} else if kept != "" {
		log.Warn("moved aside a key that does not match this store; keep it if a newer store or backup may need it", "file", kept)
	}
	return err
}
