package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rekey stages a new key file before it binds the store, so that a start or another rekey can
// finish after a crash at any step.
func (l folderLocation) rekey(ctx context.Context, e cmdutil.Streams, o RekeyOptions) (result RekeyResult, err error) {
	if IsListening(ctx, l.s.StoreDir) {
		return result, l.refuseRunningRekey(ctx)
	}
	st, err := l.openFile(ctx)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	current, err := BoundTo(ctx, st)
	if err != nil {
		return result, err
	}
	if !o.DryRun {
		if result.Recovered, _, err = relay.FinishRekey(l.s.StoreDir, current); err != nil {
			return result, err
		}
	}
	if result.Recovered {
		fmt.Fprintf(e.Err, "finished an interrupted rekey: the store's key is %s\n", current.Fingerprint())
	}
	next, source, err := nextKey(l.s, o.KeyFile, current, ", or unset it to generate a new relay.key")
	if err != nil {
		return result, err
	}
	if err := o.Confirm(current.Fingerprint()); err != nil {
		return result, err
	}
	record, err := requireOldRecord(ctx, l.s, current, st, o.Force)
	if err != nil {
		return result, err
	}
	result.KeySource, result.Warnings = source, record.warnings
	if o.DryRun {
		result.Rekey, err = planRekey(ctx, st, current, next)
		if l.s.Key == "" && o.KeyFile == "" { // the real run generates another key
			result.To = ""
		}
		return result, err
	}
	if err := record.mergeInto(ctx, st); err != nil {
		return result, err
	}
	inFile := source != "MBX_RELAY_KEY"
	if inFile {
		if err := relay.StageKey(l.s.StoreDir, next); err != nil {
			return result, err
		}
		o.Step("staged")
	}
	if result.Rekey, err = st.Rekey(ctx, current, next, time.Now(), cmdutil.Actor(), o.Reason, recordRekey(l.s)); errors.Is(err, store.ErrUnknownOutcome) {
		// The open store still shows the old key, but recovery may find the commit in the WAL.
		return result, fmt.Errorf("%w; keep both keys: the next start or rekey shows which one the store has", err)
	} else if err != nil {
		return result, errors.Join(err, undoStagedKey(st, l.s.StoreDir))
	}
	o.Step("bound")
	if result.OldKey, err = relay.KeepOldKey(l.s.StoreDir, next.Public()); err != nil {
		return result, fmt.Errorf("the store now has the key %s, but the old key file could not be saved: %w; fix that, then run %s",
			result.To, err, l.s.StartCommand())
	}
	o.Step("kept")
	if inFile {
		if _, _, err := relay.FinishRekey(l.s.StoreDir, next.Public()); err != nil {
			return result, err
		}
		o.Step("finished")
	} else if result.OldKey != "" {
		// Remove the old key file, which would be used if MBX_RELAY_KEY were later unset.
		if err := relay.DropKey(l.s.StoreDir); err != nil {
			return result, err
		}
	}
	result.Confirm = admin.ConfirmKeyCommand(l.s.PublicURL, result.To)
	return result, nil
}

// refuseRunningRekey says how to replace the key of the relay that is running.
func (l folderLocation) refuseRunningRekey(ctx context.Context) error {
	if !usesVariables(l.s) {
		return errkind.Refused(fmt.Errorf("a relay is running on %s: stop it first or, for the systemd service, add --relay-key", l.s.StoreDir))
	}
	fingerprint, err := l.peekFingerprint(ctx)
	refusal := fmt.Errorf("a relay is running on %s: on Railway, add --relay-key and --railway, and run this command in your clone; or, to replace its key at the next deploy, %s", l.s.StoreDir, rekeyStep(cmp.Or(fingerprint, "FINGERPRINT")))
	return errkind.Refused(errors.Join(refusal, err))
}

// planRekey runs the transaction of a rekey and rolls it back.
func planRekey(ctx context.Context, st *sqlite.Store, from wire.PublicKey, to wire.PrivateKey) (plan revocation.Rekey, err error) {
	rollBack := errors.New("dry run")
	_, err = st.Rekey(ctx, from, to, time.Now(), cmdutil.Actor(), "", func(_ store.Tx, r revocation.Rekey) error {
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
