package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rekey binds the store to a new key. In one transaction it sets the key and a new epoch,
// adds a log entry and an alert, and signs every waiting expiry notice again, because hosts
// verify notices with the key that they pinned. Hosts treat the relay as a different one
// until their owners confirm the key.
//
// The old private key is not needed. No relay may be running on the store. Rekey returns
// ErrOtherKey if the store's key is not from. Unless then is nil, it runs at the end of the transaction.
func (s *Store) Rekey(ctx context.Context, from wire.PublicKey, to wire.PrivateKey, at time.Time, actor, reason string, then func(store.Tx, revocation.Rekey) error) (result revocation.Rekey, err error) {
	at = at.UTC().Truncate(time.Millisecond)
	if err := s.setTempStore(ctx, "file"); err != nil { // the temporary data grows with the store
		return result, err
	}
	defer func() { _ = s.setTempStore(context.WithoutCancel(ctx), "memory") }() // a failure only costs speed
	err = s.Update(ctx, func(tx store.Tx) error {
		t := tx.(*tables.Tx)
		in, err := t.Info()
		if err != nil {
			return err
		}
		if in.RelayKey != from {
			return fmt.Errorf("%w: it belongs to %s, not to %s", store.ErrOtherKey, in.RelayKey.Fingerprint(), from.Fingerprint())
		}
		result = revocation.Rekey{V: 1, Type: "relay-rekey", At: at, Actor: actor, Reason: reason, From: from.Fingerprint(), To: to.Public().Fingerprint(),
			ToKey: to.Public().String(), FromEpoch: in.Epoch, Epoch: uuid.NewString()}
		if err := tables.InOrder(
			func() error { return rekey.Bind(t, from, to, &result) },
			func() error { return t.SetEpoch(result.Epoch) },
			func() error { return store.AdvanceHeartbeat(t, at) },
			func() error { return t.SetJSON(state.JobRequest+"backup", "a rekey") }, // existing backups have the old key
		); err != nil {
			return err
		}
		receipt, err := json.Marshal(result)
		if err != nil {
			return err
		}
		if err := errors.Join(t.AppendLog(at, "rekey", receipt), t.AddAlert(rekeyAlert(result))); err != nil || then == nil {
			return err
		}
		return then(tx, result)
	})
	return result, err
}

// rekeyAlert returns an alert for the operator, because hosts stop using the relay at once.
func rekeyAlert(result revocation.Rekey) store.Alert {
	why := ""
	if result.Reason != "" {
		why = ": " + result.Reason
	}
	return store.Alert{At: result.At, Kind: "epoch-rotated",
		Text: fmt.Sprintf("the relay key was changed to %s, with new epoch %s, by %s%s; each host stops using the relay until its owner confirms the key", result.To, result.Epoch, result.Actor, why)}
}

// setTempStore sets where the writer's connection keeps temporary data.
func (s *Store) setTempStore(ctx context.Context, where string) error {
	return s.submitCall(ctx, &call{direct: func(c *tables.Conn) error {
		return dbfile.TranslateError(c.Run("PRAGMA temp_store = "+where), s.path)
	}})
}

// FormerKeys returns the fingerprints of the relay keys that the store in dir had
// before key, according to its log. The store may be damaged or missing, and is not
// changed. This process must not have it open; use Store.RevocationRecord then.
func FormerKeys(ctx context.Context, dir string, key wire.PublicKey) ([]string, error) {
	return rekey.FormerKeysInFile(ctx, filepath.Join(dir, FileName), key)
}
