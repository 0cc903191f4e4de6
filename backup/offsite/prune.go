package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
)

// Retention selects the backups to keep.
type Retention struct {
	Keep         int       // see backup.Retention
	StoreCreated time.Time // only backups of this store are removed
	// Checked is the name of a backup that was just read back. Any other is downloaded
	// before older ones are removed in its favour.
	Checked string
	DryRun  bool
	// SpareOthers keeps the objects of other writers even if they are abandoned.
	SpareOthers bool
	KeepAll     bool // see backup.Folder.KeepAll
	// NewHosts removes no backup unless its manifest has NewHosts.
	NewHosts bool
	// KeepDaily and Zone are as in backup.Retention.
	KeepDaily int
	Zone      *time.Location
}

func (r Retention) newRule() *backup.Retention {
	return &backup.Retention{Keep: max(r.Keep, 1), KeepAll: r.KeepAll, KeepDaily: r.KeepDaily, Zone: r.Zone}
}

// uploadLifetime is longer than any upload. See [folderScan.isLeftover].
const uploadLifetime = 24 * time.Hour

// maxFailedDeletes ends a prune during an outage. A refusal may concern one object, so it does not count.
const maxFailedDeletes = 3

// Prune removes the backups of a store that [backup.Retention] does not keep. It removes
// another writer's objects only once they are abandoned. It also removes unfinished backups
// and multipart uploads, so this store must not be uploading. It returns the decisions
// that it has applied. In an append-only bucket it removes nothing.
//
// The notes describe the old versions and multipart uploads that remain.
// They are no error, because the rights to remove them are optional.
func (f *Folder) Prune(ctx context.Context, r Retention) (done []backup.Decision, notes []string, err error) {
	r.DryRun = r.DryRun || f.client.appendOnly
	var s folderScan
	if r.DryRun {
		s, err = f.scan(ctx, true)
	} else {
		s, err = f.announceBeat(ctx, func(*folderScan) {})
	}
	if err != nil {
		return nil, nil, err
	}
	// A running rival may be a degraded recovery, which still needs what it passed over.
	s.spareOthers = r.SpareOthers || s.now.Before(s.self.Conflict.Until)
	plan, err := f.planRetention(ctx, s, &r)
	if err != nil || r.DryRun {
		return plan, nil, err
	}
	failures := 0
	remove := func(at Location) bool {
		if failures == maxFailedDeletes {
			return false
		}
		removeErr := f.client.removeObject(ctx, at)
		if removeErr != nil && !errors.Is(removeErr, ErrRejected) {
			failures++
		}
		err = cmp.Or(err, removeErr)
		return removeErr == nil
	}
	for i, d := range plan {
		if d.Remove {
			// The manifest goes first: what a crash leaves is an unfinished backup.
			name := s.backups[i].Name
			if !remove(f.at.join(name+manifestSuffix)) || !remove(f.at.join(name)) {
				continue
			}
		}
		done = append(done, d)
	}
	for _, at := range f.listLeftovers(s, r.StoreCreated) {
		remove(at)
	}
	if err := f.abortUploads(ctx, s); err != nil {
		notes = append(notes, "unfinished uploads may remain in the bucket: "+err.Error())
	}
	if err := f.pruneVersions(ctx, s, r); errors.Is(err, ErrRejected) {
		notes = append(notes, "old versions remain in the bucket until a lifecycle rule expires them: the credentials may not list, read or delete them, or they are locked; "+appendOnlyHint)
	} else if err != nil {
		notes = append(notes, "old versions remain in the bucket until the next prune: "+err.Error())
	}
	return done, notes, err
}

// checkNewest downloads a backup once, before older ones are removed in its favour.
func (f *Folder) checkNewest(ctx context.Context, b Backup, r *Retention) error {
	if b.Name == r.Checked {
		return nil
	}
	r.Checked = b.Name
	return f.Download(ctx, b, io.Discard, nil)
}

// listLeftovers returns the unfinished backups, and the abandoned records and writers.
func (f *Folder) listLeftovers(s folderScan, storeCreated time.Time) (list []Location) {
	for _, o := range s.unfinished {
		if s.isLeftover(o.name, o.modified) {
			list = append(list, f.at.join(o.name))
		}
	}
	keep := recordsToKeep(ofStore(s.ownRecords(), storeCreated))
	for _, r := range s.records {
		for _, name := range r.pinned {
			keep[name] = true
		}
	}
	for _, r := range ofStore(s.records, storeCreated) {
		if r.writer != s.self.ID && s.mayChange(r.writer) && !keep[r.objectName()] {
			list = append(list, f.recordAt(r.objectName()))
		}
	}
	for _, w := range s.otherWriters() {
		if s.mayChange(w.ID) && !s.hasObjects(w.ID) {
			list = append(list, f.at.join(writerPrefix+w.ID))
		}
	}
	return list
}

// isLeftover reports whether no other relay can be uploading an unfinished backup. One that
// appeared after the scan uses a higher number than any in it.
func (s folderScan) isLeftover(name string, began time.Time) bool {
	n := numberOf(name)
	expired := !began.IsZero() && s.now.Sub(began) > uploadLifetime
	if expired || s.self.ID == "" { // without an ID, this store is the only writer
		return true
	}
	return n <= s.self.Claimed.Backup && !slices.ContainsFunc(s.otherWriters(), func(w writer) bool { return w.Claimed.Backup >= n && !s.isAbandoned(w.modified) })
}

// neededByOthers returns the backups that other writers keep, if they are still running.
func (s folderScan) neededByOthers(r Retention) map[string]bool {
	needed := map[string]bool{}
	for _, w := range s.otherWriters() {
		rule := r.newRule()
		for _, b := range s.backups {
			expired, _ := rule.Decide(b.Receipt)
			if !expired && b.Verified && !s.isAbandoned(w.modified) && s.inLineage(w, b.origin) {
				needed[b.Name] = true
				rule.Count(b.Receipt)
			}
		}
	}
	return needed
}

// planRetention returns one decision for each backup in s.
func (f *Folder) planRetention(ctx context.Context, s folderScan, r *Retention) (plan []backup.Decision, err error) {
	rule, good, newest := r.newRule(), 0, Backup{}
	needed := s.neededByOthers(*r)
	for _, b := range s.backups {
		if f.client.appendOnly {
			plan = append(plan, backup.Decision{Path: b.Path, N: b.Receipt.N, Why: "MBX_BACKUP_APPEND_ONLY is set: never pruned"})
			continue
		}
		removable := b.origin.writer == s.self.ID
		if !removable {
			removable = s.mayChange(b.origin.writer) && !needed[b.Name]
		}
		d := backup.Decision{Path: b.Path, N: b.Receipt.N}
		expired, why := rule.Decide(b.Receipt)
		switch {
		case !b.Ours:
			d.Why = b.Problem + ": never pruned"
		case !b.StoreCreated.Equal(r.StoreCreated):
			d.Why = "belongs to another store with this key: never pruned"
		case b.Foreign && removable && good > 0:
			d.Remove, d.Why = true, "written by another relay that has not returned"
		case b.Foreign:
			d.Why = foreignProblem
		case expired && !removable:
			d.Why = "kept in case the relay that wrote it returns"
		case expired:
			d.Remove, d.Why = true, why
		case !b.Verified:
			d.Why = b.Problem
		default:
			good++
			if good == 1 {
				newest = b
			}
			d.Why, d.Day = why, rule.KeptDay(b.Receipt)
			rule.Count(b.Receipt)
		}
		if r.NewHosts && !b.Receipt.NewHosts {
			d.Remove = false
		}
		if d.Remove && !r.DryRun {
			if err := f.checkNewest(ctx, newest, r); err != nil {
				return nil, fmt.Errorf("nothing was pruned: %w", err)
			}
		}
		plan = append(plan, d)
	}
	return plan, nil
}

// abortUploads aborts the folder's multipart uploads, whose parts are billed but are not
// in any listing of objects.
func (f *Folder) abortUploads(ctx context.Context, s folderScan) error {
	// MinIO matches a prefix only if it is a whole key or empty.
	bucketErr := f.abortBelow(ctx, s, "")
	folderErr := f.abortBelow(ctx, s, f.at.Key+"/")
	return translateError(ctx, "abort the uploads in", f.at, cmp.Or(bucketErr, folderErr))
}

func (f *Folder) abortBelow(ctx context.Context, s folderScan, prefix string) (err error) {
	for u := range f.client.s3.ListIncompleteUploads(withListing(ctx), f.at.Bucket, prefix, true) { // drained, to end its goroutine
		dir, name := (Location{f.at.Bucket, u.Key}).split()
		switch {
		case u.Err != nil:
			if prefix == "" || minio.ToErrorResponse(u.Err).StatusCode == http.StatusForbidden {
				continue // the right to list uploads is optional
			}
		case dir == f.at && backupName().MatchString(name) && s.isLeftover(name, u.Initiated):
			u.Err = f.client.s3.AbortMultipartUpload(ctx, f.at.Bucket, u.Key, u.UploadID)
		}
		if code := minio.ToErrorResponse(u.Err).Code; code != minio.NoSuchUpload && code != minio.NotImplemented {
			err = cmp.Or(err, u.Err)
		}
	}
	return err
}
