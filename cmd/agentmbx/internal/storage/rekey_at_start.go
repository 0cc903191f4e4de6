package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// asksForRekey reports whether the settings ask to replace another key with key.
func asksForRekey(s config.Settings, key wire.PublicKey) bool {
	return s.Key != "" && s.RekeyFrom != "" && s.RekeyFrom != key.Fingerprint()
}

// keyToReplace returns the store's key if this start must replace it with next, and otherwise
// zero. A start never returns to a former key, which may be stolen. The caller holds the lock.
func (l folderLocation) keyToReplace(ctx context.Context, next wire.PublicKey) (none wire.PublicKey, err error) {
	if !asksForRekey(l.s, next) {
		return none, nil
	}
	in, err := sqlite.InfoAtRest(l.s.StoreDir)
	if err != nil || in.RelayKey.Fingerprint() != l.s.RekeyFrom {
		return none, err
	}
	former, err := l.FormerKeys(ctx, in.RelayKey)
	if err != nil || slices.Contains(former, next.Fingerprint()) {
		return none, err
	}
	return in.RelayKey, nil
}

// keyToRestore is like keyToReplace for a store that may be lost or damaged. Such a store is
// restored under its old key, which needs only the public half, and is then rekeyed.
func (l folderLocation) keyToRestore(ctx context.Context, next wire.PublicKey, exists bool) (none wire.PublicKey, err error) {
	if exists {
		if old, err := l.keyToReplace(ctx, next); !sqlite.Damaged(err) || l.s.RestoreFrom == "" {
			return old, err
		}
	} else if l.s.RekeyFrom == next.Fingerprint() {
		return none, errkind.Refused(fmt.Errorf("there is no store in %s, and the relay key is the one that MBX_RELAY_REKEY_FROM replaces, so its backups may be out of date: "+
			"set MBX_RELAY_KEY to the new key, or unset MBX_RELAY_REKEY_FROM if the key was never replaced", l.s.StoreDir))
	}
	if !asksForRekey(l.s, next) {
		return none, nil
	}
	keys, err := backupKeys(ctx, l.s)
	if _, done := keys[next.Fingerprint()]; done || err != nil {
		return none, err
	}
	successors, err := findSuccessors(ctx, l.s)
	if err != nil || slices.Contains(successors, next.Fingerprint()) {
		return none, err
	}
	if len(successors) > 0 {
		return none, fmt.Errorf("%w or, if it is lost, set MBX_RELAY_REKEY_FROM=%s", alreadyReplacedError(l.s, successors[0]), successors[0])
	}
	return keys[l.s.RekeyFrom], nil
}

// alreadyReplacedError refuses a second rekey from one key, which would lose the later revocations.
func alreadyReplacedError(s config.Settings, successor string) error {
	return errkind.Refused(fmt.Errorf("the bucket shows that the relay key %s was already replaced by %s, whose revocations are newer: set MBX_RELAY_KEY to that key",
		s.RekeyFrom, successor))
}

// CheckBucketForRekey returns why a start could not replace the store's key, or could not use the bucket
// with a new one. Unless the bucket is read-only, it writes and removes a small object.
func CheckBucketForRekey(ctx context.Context, s config.Settings, current wire.PublicKey) error {
	at, ok := s.Catalog().Bucket()
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	s.RekeyFrom = current.Fingerprint()
	successors, err := findSuccessors(ctx, s)
	if len(successors) > 0 {
		return fmt.Errorf("the bucket shows that the relay key %s was already replaced by %s: recover from the bucket with that relay's variables instead", s.RekeyFrom, successors[0])
	}
	if err == nil && !s.S3.ReadOnly {
		err = offsite.NewClient(s.S3).Probe(ctx, at)
	}
	if errors.Is(err, offsite.ErrRejected) {
		return fmt.Errorf("a new relay key gets a new folder, so the bucket's policy must allow all of %s/*: %w", at, err)
	}
	if err != nil {
		return fmt.Errorf("a start with a new relay key requires the bucket: %w", err)
	}
	return nil
}

// backupKeys returns the relay keys in the manifests of all known backups, by fingerprint.
func backupKeys(ctx context.Context, s config.Settings) (map[string]wire.PublicKey, error) {
	list, err := s.Catalog().List(ctx, wire.PublicKey{})
	if m, err := backup.ReadManifest(s.RestoreSource()); err == nil { // only a path has one
		list = append(list, backup.Entry{Receipt: m})
	}
	keys := map[string]wire.PublicKey{}
	for _, e := range list {
		if key, err := wire.ParsePublicKey(e.Receipt.RelayKey); err == nil { // a damaged manifest has none
			keys[key.Fingerprint()] = key
		}
	}
	return keys, err
}

// findSuccessors returns the keys whose revocation records say that they replaced the one in
// MBX_RELAY_REKEY_FROM.
func findSuccessors(ctx context.Context, s config.Settings) (fingerprints []string, err error) {
	at, ok := s.Catalog().Bucket()
	if !ok {
		return nil, nil
	}
	ids, err := s.Identities("")
	if err != nil {
		return nil, err
	}
	folders, err := offsite.NewClient(s.S3).Folders(ctx, at)
	for _, f := range folders {
		if f.Fingerprint() == s.RekeyFrom {
			continue
		}
		records, _, err := f.Records(ctx, time.Time{}, ids) // the restore reports the warnings that concern it
		isOtherRelay := errors.Is(err, backup.ErrOtherIdentity) || errors.Is(err, backup.ErrEncrypted)
		if err != nil && !isOtherRelay {
			return nil, fmt.Errorf("check whether MBX_RELAY_REKEY_FROM is left over: %w; unset it if the key has been replaced", err)
		}
		if slices.ContainsFunc(records, func(r offsite.Record) bool { return slices.Contains(r.Access.FormerKeys, s.RekeyFrom) }) {
			fingerprints = append(fingerprints, f.Fingerprint())
		}
	}
	return fingerprints, err
}

// rekeyAtStart binds the open store to next, unless old is zero. The next start completes the
// work after a crash at any step.
func (l folderLocation) rekeyAtStart(ctx context.Context, st *sqlite.Store, old wire.PublicKey, next wire.PrivateKey, log *slog.Logger) error {
	if l.s.RekeyFrom == "" {
		return nil
	}
	if !asksForRekey(l.s, next.Public()) {
		log.Warn("the relay key was not replaced: MBX_RELAY_REKEY_FROM requires a new key in MBX_RELAY_KEY, from agentmbx relay keygen")
		return nil
	}
	message := "the store already has the key in MBX_RELAY_KEY; unset MBX_RELAY_REKEY_FROM"
	if !old.IsZero() {
		if err := l.mergeBeforeRekey(ctx, st, old, next.Public(), log); err != nil {
			return err
		}
		if _, err := st.Rekey(ctx, old, next, time.Now(), "MBX_RELAY_REKEY_FROM", "", recordRekey(l.s)); err != nil {
			return err
		}
		message = "the relay key was replaced, and each host must confirm it; unset MBX_RELAY_REKEY_FROM"
	}
	fingerprint := next.Public().Fingerprint()
	log.Warn(message, "fingerprint", fingerprint, "on_each_host", admin.ConfirmKeyCommand(l.s.PublicURL, fingerprint))
	kept, err := relay.KeepOldKey(l.s.StoreDir, next.Public())
	if err != nil || kept == "" {
		return err
	}
	log.Info("moved the old key file aside", "file", kept)
	return relay.DropKey(l.s.StoreDir)
}

// mergeBeforeRekey always requires the bucket, because the operator cannot act on a warning
// before hosts are served.
func (l folderLocation) mergeBeforeRekey(ctx context.Context, st *sqlite.Store, old, next wire.PublicKey, log *slog.Logger) error {
	have, err := st.RevocationRecord(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the store's revocations, so the key was not changed: %w", err)
	}
	folder := l.s.Catalog().Offsite(old)
	if folder == nil {
		return nil
	}
	const withoutBucket = "or, unless this store is a copy or a snapshot, unset MBX_BACKUP_URL for one start"
	successors, listErr := findSuccessors(ctx, l.s)
	if len(successors) > 0 && !slices.Contains(successors, next.Fingerprint()) {
		return fmt.Errorf("%w %s", alreadyReplacedError(l.s, successors[0]), withoutBucket)
	}
	record, err := readOldRecord(ctx, l.s, folder, st, have)
	if err := cmp.Or(err, listErr); err != nil {
		return fmt.Errorf("cannot merge the revocations in the bucket, so the key was not changed: %w; fix that %s", err, withoutBucket)
	}
	if err := record.mergeInto(ctx, st); err != nil {
		return err
	}
	if len(record.refusals) > 0 {
		record.warnings = append(record.warnings, onlyRefusalsMerged+"; repeat the others, such as approvals and quotas")
	}
	for _, warning := range record.warnings {
		log.Warn(warning)
	}
	return nil
}
