package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
)

// In a shared store, the state of the bucket is kept in entries, so that every replica
// reports the same without contacting the bucket.

// bucketContents summarizes the backups in the bucket.
type bucketContents struct {
	Backups int           `json:"backups"` // verified ones of this store
	Newest  *backup.Entry `json:"newest"`  // of those, without its age
	Damaged bool          `json:"damaged"` // this store's newest backup is not good
	Others  bool          `json:"others"`  // another store with this key has backups
}

// bucketListing is the result of listing the bucket.
type bucketListing struct {
	Contents bucketContents `json:"contents"`
	At       time.Time      `json:"at"`
	By       string         `json:"by"`
}

// bucketSync is the result of the last attempts to upload the revocation record.
type bucketSync struct {
	RecordAt time.Time `json:"record_at"`
	Missing  int       `json:"missing"` // see offsite.Stored
	Error    string    `json:"error"`
}

func summarize(list []offsite.Backup, storeCreated time.Time) (c bucketContents) {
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
		case c.Newest == nil:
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

func (s *offsiteState) lastSync() bucketSync {
	s.mu.Lock()
	defer s.mu.Unlock()
	sync := bucketSync{RecordAt: s.record.At, Missing: s.record.Missing}
	if s.err != nil {
		sync.Error = s.err.Error()
	}
	return sync
}

// forgetFailures prepares for a new term: other leaders may have fixed them since.
func (s *offsiteState) forgetFailures() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err, s.failures, s.unsent, s.record, s.checkedIn = nil, 0, nil, offsite.Stored{}, false
}

// readBucket returns the last known state of the bucket.
func (l *Local) readBucket(r store.Reader, storeCreated time.Time) (listing bucketListing, sync bucketSync, err error) {
	if l.shared {
		url := l.o.Offsite.Folder.URL()
		if listing, err = readEntry[bucketListing](r, entryListing, url); err == nil {
			sync, err = readEntry[bucketSync](r, entrySync, url)
		}
		return listing, sync, err
	}
	s := &l.offsite
	sync = s.lastSync()
	s.mu.Lock()
	defer s.mu.Unlock()
	return bucketListing{Contents: summarize(s.list, storeCreated), At: s.listedAt}, sync, nil
}

// publishListing stores a listing of the bucket. Only the leader stores an unchanged one.
func (l *Local) publishListing(ctx context.Context, list []offsite.Backup) error {
	if !l.shared {
		return nil
	}
	created, err := l.storeCreated(ctx)
	if err != nil {
		return err
	}
	listing := bucketListing{summarize(list, created), l.now(), l.id}
	if !l.leads(ctx) {
		if old, err := l.storedListing(ctx); err != nil || old.By != "" && old.Contents.equal(listing.Contents) {
			return err
		}
	}
	return writeEntry(ctx, l, entryListing, l.o.Offsite.Folder.URL(), listing)
}

func (l *Local) storedListing(ctx context.Context) (listing bucketListing, err error) {
	err = l.o.Store.View(ctx, func(r store.Reader) (err error) {
		listing, err = readEntry[bucketListing](r, entryListing, l.o.Offsite.Folder.URL())
		return err
	})
	return listing, err
}

// changedByPeer reports whether another process has seen a change in the bucket since the
// leader last listed it.
func (l *Local) changedByPeer(ctx context.Context) bool {
	if !l.shared {
		return false
	}
	listing, err := l.storedListing(ctx)
	return err == nil && listing.By != l.id
}

// publishSync stores the result of the leader's last sync.
func (l *Local) publishSync(ctx context.Context) error {
	if !l.shared {
		return nil
	}
	url, sync := l.o.Offsite.Folder.URL(), l.offsite.lastSync()
	if sync.RecordAt.IsZero() { // no sync has succeeded in this term
		if err := l.o.Store.View(ctx, func(r store.Reader) error {
			old, err := readEntry[bucketSync](r, entrySync, url)
			sync.RecordAt, sync.Missing = old.RecordAt, old.Missing
			return err
		}); err != nil {
			return err
		}
	}
	return writeEntry(ctx, l, entrySync, url, sync)
}

// checkNoUpload refuses to prune while another process may be uploading, since pruning
// removes unfinished uploads.
func (l *Local) checkNoUpload(ctx context.Context) error {
	if !l.shared {
		return nil
	}
	j, err := l.backupJob(ctx)
	if err == nil && j.Running != nil {
		err = fmt.Errorf("%w: a backup is running: try again when it has finished", ErrRefused)
	}
	return err
}
