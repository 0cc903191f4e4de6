package backupjobs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// bucketMember persists this relay's identity as a writer of the bucket in the store.
type bucketMember struct {
	store            store.Store
	dir              string
	recoveryDegraded func(store.Reader) (bool, error)
	monitors         func() []string
}

var (
	_ offsite.MonitoredMember  = bucketMember{}
	_ offsite.RecoveringMember = bucketMember{}
)

// Monitors implements [offsite.MonitoredMember].
func (m bucketMember) Monitors() []string {
	if m.monitors == nil {
		return nil
	}
	return m.monitors()
}

// PublishMonitors makes the relay rewrite its marker in the bucket soon.
func (m *Manager) PublishMonitors() {
	if m.bucketWorker != nil {
		m.bucketWorker.requestAudit()
	}
}

// LoadWriter is like [offsite.Member.Load], and also works without a bucket.
func (m *Manager) LoadWriter(ctx context.Context) (saved []byte, place string, err error) {
	return bucketMember{store: m.Store, dir: m.Folder.StoreDir}.Load(ctx)
}

// RecoveryDegraded implements [offsite.RecoveringMember].
func (m bucketMember) RecoveryDegraded(ctx context.Context) (bool, error) {
	return store.View(ctx, m.store, m.recoveryDegraded)
}

// Load implements [offsite.Member].
func (m bucketMember) Load(ctx context.Context) (saved []byte, identity string, err error) {
	err = m.store.View(store.WithRecurring(ctx, "bucket state"), func(r store.Reader) (err error) {
		identity, err = r.Place()
		if err == nil && identity == "" {
			identity, err = folderIdentity(m.dir)
		}
		if err == nil {
			saved, err = store.State(r, state.OffsiteWriter)
		}
		return err
	})
	return saved, identity, err
}

// folderIdentity returns an identifier of dir that differs for a copy of it, and for a
// snapshot on another machine. A spurious change is harmless, because it only postpones the
// pruning of earlier backups.
func folderIdentity(dir string) (string, error) {
	host, hostErr := os.Hostname()
	path, pathErr := filepath.EvalSymlinks(dir)
	info, statErr := os.Stat(dir)
	if err := errors.Join(hostErr, pathErr, statErr); err != nil {
		return "", fmt.Errorf("identify the store's folder: %w", err)
	}
	return fmt.Sprintf("%s %d %q", host, info.Sys().(*syscall.Stat_t).Ino, path), nil
}

// Swap implements [offsite.Member].
func (m bucketMember) Swap(ctx context.Context, old, next []byte) (swapped bool, err error) {
	err = m.store.Update(ctx, func(tx store.Tx) error {
		saved, err := store.State(tx, state.OffsiteWriter)
		swapped = err == nil && bytes.Equal(saved, old)
		if !swapped {
			return err
		}
		return tx.SetState(state.OffsiteWriter, next)
	})
	return swapped, err
}

// recentBackups is how many log entries RecentBackups reads.
const recentBackups = 50

// RecentBackups implements [offsite.Member].
func (m bucketMember) RecentBackups(ctx context.Context) (sums []string, err error) {
	err = m.store.View(ctx, func(r store.Reader) error {
		entries, err := r.Log("backup", 0, recentBackups)
		for _, e := range entries {
			var entry backupLogEntry
			if json.Unmarshal(e.Receipt, &entry) == nil { // an imported entry may have another form
				sums = append(sums, entry.SHA256)
			}
		}
		return err
	})
	return sums, err
}

// conflictText describes another relay in the bucket's folder, or returns "". state is that of
// the bucketMember.
func conflictText(state []byte, now time.Time) (text string) {
	c := offsite.ConflictIn(state)
	own, other := offsite.MachinesIn(state)
	stopTheCopy := display.Advice("stop the copy, or give it", "give the copy") + " MBX_BACKUP_READ_ONLY=true or another MBX_BACKUP_URL"
	retire := display.Advice("stop", "set MBX_BACKUP_READ_ONLY=true on")
	switch {
	case c.Copy:
		text = "this relay is a copy of another relay that uses the same key and bucket, so a recovery would ignore this one's backups and revocations: " +
			stopTheCopy + "; if this is the real relay, " + retire + " the other and run agentmbx relay backup --take-over"
	case c.Orphans:
		text = "this store may lack revocations from another relay that uses the same key and bucket, a copy of this one or its replacement: " +
			retire + " that relay, repeat its revocations, blocks and other restrictions here unless it was a test copy, and run agentmbx relay backup --take-over"
	case !now.Before(c.Until):
		return ""
	case c.Host == "":
		text = "another relay that uses the same key and bucket runs 0.7.0, so it may remove this one's backups: " +
			stopTheCopy + ", then run agentmbx relay backup --take-over on the real relay"
		other = "on a machine that 0.7.0 does not record"
	default:
		text = "another relay, a copy of this one, uses the same key and bucket: " + stopTheCopy +
			"; if the other has replaced this one, " + retire + " this one and run agentmbx relay backup --take-over there"
	}
	return fmt.Sprintf("%s (this relay is %s; the other is %s)", text, own, other)
}

// pollForRivals lists the bucket, so that another relay's writes are noticed. It reports
// whether an audit is due: to report a failure, or to keep a conflict's state current.
func (b *bucket) pollForRivals(ctx context.Context) (audit bool) {
	ctx, cancel := context.WithTimeout(ctx, maxLag)
	defer cancel()
	_, err := b.listBackups(ctx, 0)
	b.mu.Lock()
	defer b.mu.Unlock()
	return err != nil || b.rivalRunning
}

// listInterval returns how long to wait before the next pollForRivals.
func (b *bucket) listInterval() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	newestUnread := len(b.list) > 0 && b.list[0].Unreadable()
	if b.rivalRunning || newestUnread {
		return offsite.PollEvery
	}
	return idleListEvery
}

// logConflict logs a conflict when it begins, changes or ends.
func (b *bucket) logConflict(v bucketView) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if v.conflict == "" && b.conflict != "" {
		b.Log.Info("no other relay uses the bucket any more")
	} else if v.conflict != b.conflict {
		b.Log.Error("two relays use the bucket", "problem", v.conflict, "other_machine", v.rival.Host)
	}
	if v.conflict != b.conflict { // a copy may have removed this relay's waiting mail
		b.keeper.requestReview()
	}
	b.conflict, b.rivalRunning = v.conflict, b.now().Before(v.rival.Until)
}
