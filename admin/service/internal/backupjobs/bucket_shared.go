package backupjobs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// In a shared store, the state of the bucket is kept in entries, so that every replica
// reports the same without contacting the bucket.

// bucketContents summarises the backups in the bucket.
type bucketContents struct {
	Backups int           `json:"backups"` // this store's verified backups
	Newest  *backup.Entry `json:"newest"`  // the newest of them, without its age
	Damaged bool          `json:"damaged"` // this store's newest backup is not good
	Others  bool          `json:"others"`  // another store with this key has backups
	// Unreadable says why a backup that is newer than Newest could not be read.
	Unreadable string `json:"unreadable,omitempty"`
}

// bucketListing is the result of listing the bucket.
type bucketListing struct {
	At       time.Time      `json:"at"` // first, so that the store need not transfer the rest again
	Contents bucketContents `json:"contents"`
	By       string         `json:"by"`
}

// bucketSync is the result of the last attempts to upload the revocation record.
type bucketSync struct {
	RecordAt time.Time `json:"record_at"`
	Missing  int       `json:"missing"` // see offsite.Stored
	Error    string    `json:"error"`
}

func summariseBackups(list []offsite.Backup, storeCreated time.Time) (c bucketContents) {
	for _, b := range list {
		if b.Foreign {
			continue
		}
		switch {
		case b.Ours && !b.StoreCreated.Equal(storeCreated):
			c.Others = true
		case b.Verified:
			c.Backups++
			if c.Newest == nil {
				b.Age = 0
				c.Newest = &b.Entry
			}
		case c.Newest == nil && b.Unreadable():
			c.Unreadable = b.Problem
		case c.Newest == nil && c.Unreadable == "":
			c.Damaged = true
		}
	}
	return c
}

// equal compares the stored forms, since times do not compare with ==.
func (c bucketContents) equal(other bucketContents) bool {
	a, errA := json.Marshal(c)
	b, errB := json.Marshal(other)
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

func (b *bucket) lastSync() bucketSync {
	b.mu.Lock()
	defer b.mu.Unlock()
	sync := bucketSync{RecordAt: b.record.At, Missing: b.record.Missing}
	if b.err != nil {
		sync.Error = b.err.Error()
	}
	return sync
}

// readBucket returns the last known state of the bucket.
func (b *bucket) readBucket(r store.Reader, storeCreated time.Time) (listing bucketListing, sync bucketSync, err error) {
	if b.Leader != nil {
		url := b.Bucket.URL()
		if listing, err = store.EntryJSON[bucketListing](r, entryListing, url); err == nil {
			sync, err = store.EntryJSON[bucketSync](r, entrySync, url)
		}
		return listing, sync, err
	}
	sync = b.lastSync()
	b.mu.Lock()
	defer b.mu.Unlock()
	return bucketListing{Contents: summariseBackups(b.list, storeCreated), At: b.listedAt}, sync, nil
}

// publishListing saves a summary of the bucket's backups in a shared store, so that all replicas
// report the same status. The leader always saves it, which updates the time of the last check.
// A follower saves it only if the backups have changed.
func (b *bucket) publishListing(ctx context.Context, list []offsite.Backup, began time.Time) error {
	if b.Leader == nil {
		return nil
	}
	return b.Leader.Update(ctx, func(tx store.Tx) error {
		in, err := tx.Info()
		if err != nil {
			return err
		}
		listing := bucketListing{began, summariseBackups(list, in.CreatedAt), b.Leader.ID}
		if b.isLeader(ctx) {
			tx.MarkRoutine()
		} else {
			old, err := store.EntryJSON[bucketListing](tx, entryListing, b.Bucket.URL())
			unchanged := old.By != "" && old.Contents.equal(listing.Contents)
			if err != nil || unchanged {
				return err
			}
		}
		return putEntry(tx, entryListing, b.Bucket.URL(), listing)
	})
}

// bucketWork is what keepInSync reads from the store.
type bucketWork struct {
	pending bool // there are access changes to upload
	// Only in a shared store:
	epoch         string
	changedByPeer bool // another process has seen a change in the bucket since the leader listed it
}

func (b *bucket) readWork(r store.Reader) (bucketWork, error) {
	change, err := relay.PendingAccessChange(r)
	if err != nil || b.Leader == nil {
		return bucketWork{pending: change.Count > 0}, err
	}
	in, err := r.Info()
	if err != nil {
		return bucketWork{}, err
	}
	listing, err := store.EntryJSON[bucketListing](r, entryListing, b.Bucket.URL())
	return bucketWork{change.Count > 0, in.Epoch, listing.By != b.Leader.ID}, err
}

// publishSync stores the result of the leader's last sync.
func (b *bucket) publishSync(ctx context.Context) error {
	if b.Leader == nil {
		return nil
	}
	url, sync := b.Bucket.URL(), b.lastSync()
	if sync.RecordAt.IsZero() { // no sync has succeeded in this term
		old, err := store.View(ctx, b.Store, func(r store.Reader) (bucketSync, error) { return store.EntryJSON[bucketSync](r, entrySync, url) })
		if err != nil {
			return err
		}
		sync.RecordAt, sync.Missing = old.RecordAt, old.Missing
	}
	return b.writeEntry(ctx, entrySync, url, sync)
}

// checkNoUpload refuses to prune while another process may be uploading, since pruning
// removes unfinished uploads.
func (b *bucket) checkNoUpload(ctx context.Context) error {
	if b.Leader == nil {
		return nil
	}
	j, err := b.BackupState(ctx)
	if err == nil && j.Running != nil {
		err = fmt.Errorf("%w: a backup is running: try again when it has finished", errkind.ErrRefused)
	} else if err == nil && j.Last != nil && j.Last.FinishedAt.IsZero() { // an outage may have expired its claim
		err = fmt.Errorf("%w: a backup may still be running: if it crashed, start a replica or take a backup first", errkind.ErrRefused)
	}
	return err
}
