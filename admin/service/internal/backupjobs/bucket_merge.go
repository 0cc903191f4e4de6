package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

const (
	// These limit how long a failing bucket delays a start.
	startListTimeout  = 3 * time.Second
	startMergeTimeout = time.Minute
)

// mergedRecord names a record of which the store lacks nothing. While that is the newest in the
// bucket, a start need not download it.
type mergedRecord struct {
	URL      string `json:"url"`
	Name     string `json:"name"`
	Database string `json:"database,omitempty"` // see store.Reader.Place
}

// saveMerged stores a mergedRecord, unless the store has left the epoch in which it was compared.
func (b *bucket) saveMerged(ctx context.Context, name, epoch string) error {
	database, err := store.View(ctx, b.Store, store.Reader.Place)
	if err != nil {
		return err
	}
	return b.Store.Update(ctx, func(tx store.Tx) error {
		in, err := tx.Info()
		if err != nil || in.Epoch != epoch {
			return err
		}
		return store.SetStateJSON(tx, state.OffsiteMerged, mergedRecord{b.Bucket.URL(), name, database})
	})
}

// readMerged returns the name that saveMerged stored for this bucket, or "".
func (b *bucket) readMerged(r store.Reader) (string, error) {
	merged, err := store.StateJSON[mergedRecord](r, state.OffsiteMerged)
	if merged.URL != b.Bucket.URL() {
		return "", err
	}
	return merged.Name, err
}

// mergeRecord merges the bucket's record into the store, and lets the relay serve hosts.
func (b *bucket) mergeRecord(ctx context.Context) error {
	created, err := b.storeCreated(ctx)
	if err != nil {
		return err
	}
	merged, err := store.View(ctx, b.Store, b.readMerged)
	if err != nil {
		return err
	}
	records, damaged, err := b.Bucket.CurrentAccess(ctx, created, offsite.PutOptions{Key: b.Key, NewStore: b.NewStore, Merged: merged})
	if err != nil {
		return err
	}
	for _, warning := range damaged {
		b.Log.Warn(warning)
	}
	return b.Relay.MergeAccess(ctx, func(tx store.Tx) (int, []string, error) {
		if len(damaged) > 0 {
			const text = "a damaged revocation record in the bucket was skipped: if the store was restored or rolled back, check the latest revocations and blocks"
			if err := tx.AddAlert(store.Alert{At: b.now(), Kind: health.BucketAhead.Alert, Text: text}); err != nil {
				return 0, nil, err
			}
		}
		lacked, warnings, err := revocation.Merge(ctx, tx, records, b.now())
		return lacked, append(warnings, damaged...), err
	})
}

// MergeAtStart merges the bucket's record before a relay starts; see service.MergeBucket.
func (m *Manager) MergeAtStart(ctx context.Context, replaced, readOnly bool) error {
	suspicion, merged, err := m.inspectStore(ctx, replaced)
	if err != nil {
		return err
	}
	listing, cancel := context.WithTimeout(ctx, startListTimeout)
	defer cancel()
	newest, err := m.Bucket.NewestRecord(listing)
	seen := merged.URL == m.Bucket.URL() && merged.Name == newest
	if err == nil && newest != "" && !seen {
		suspicion = cmp.Or(suspicion, unseenRecord)
		download, cancel := context.WithTimeout(ctx, startMergeTimeout)
		defer cancel()
		err = m.bucketWorker.mergeRecord(download)
	}
	switch {
	case err == nil:
		suspicion = ""
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, store.ErrFull), errors.Is(err, store.ErrUnavailable):
		return err
	case suspicion != "" && readOnly: // nothing would retry the merge
		return fmt.Errorf("the store may lack revocations, because %s, and the bucket cannot be read: %w", suspicion, err)
	case suspicion != "":
		m.Log.Error("the store may lack revocations, and the bucket cannot be read; hosts are refused until it can", "reason", suspicion, "err", err)
	}
	return m.Store.Update(ctx, func(tx store.Tx) error { return relay.SetAwaitingMerge(tx, suspicion) })
}

// inspectStore returns why the store may have gone back in time or been replaced, or "".
func (m *Manager) inspectStore(ctx context.Context, replaced bool) (suspicion string, merged mergedRecord, err error) {
	err = m.Store.View(ctx, func(r store.Reader) error {
		in, infoErr := r.Info()
		writer, writerErr := store.State(r, state.OffsiteWriter)
		database, databaseErr := r.Place()
		marked, markErr := relay.AwaitingMerge(r)
		merged, err = store.StateJSON[mergedRecord](r, state.OffsiteMerged)
		usedBucket := writer != nil
		keyIsOlder := replaced || marked == startedEmpty
		switch {
		case !usedBucket && !m.NewStore && keyIsOlder:
			suspicion = startedEmpty
		case usedBucket && !relay.KeepsEpoch(in.Heartbeat, m.Now()):
			suspicion = "it was last served over ten minutes ago"
		case usedBucket && merged.URL != "" && merged.Database != database:
			suspicion = "it is in another database than before"
		case usedBucket, marked == unseenRecord, marked == relay.MalformedMergeMark:
			suspicion = marked
		}
		return errors.Join(err, infoErr, writerErr, databaseErr, markErr)
	})
	return suspicion, merged, err
}

// Reasons of a mark that matters even if the store has never written to the bucket. They are stored.
const (
	startedEmpty = "it started empty with an existing key (for a new relay, set MBX_RELAY_INIT=true)"
	unseenRecord = "the bucket has a record that it has not seen"
)
