package backupjobs

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/alerting"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// bucketView is a BucketStatus and what may be wrong with it.
type bucketView struct {
	BucketStatus
	late         bool // this process has known of a change for over maxLag
	missing      int  // revocations that the bucket has and the store lacks
	earlierStore bool // the bucket has backups only of another store with this key
	wrongID      bool // see Options.WrongIdentity
	damaged      bool // this store's newest backup is not good
	rival        offsite.Conflict
	conflict     string // describes rival, or is empty
}

// readView makes no request, so that a failing bucket cannot delay status.
func (b *bucket) readView(ctx context.Context) (v bucketView, err error) {
	var change relay.AccessChange
	var listing bucketListing
	var sync bucketSync
	if err := b.Store.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		if change, err = relay.PendingAccessChange(r); err != nil {
			return err
		}
		state, err := storeio.State(r, offsite.StateName)
		if err != nil {
			return err
		}
		v.rival = offsite.ConflictIn(state)
		listing, sync, err = b.readBucket(r, in.CreatedAt)
		return err
	}); err != nil {
		return v, err
	}
	now, contents := b.storeTime(), listing.Contents
	v.URL, v.CheckedAt, v.Backups, v.Backup, v.damaged = b.Bucket.URL(), listing.At, contents.Backups, contents.Newest, contents.Damaged
	v.RevocationsAt, v.Error, v.missing = sync.RecordAt, sync.Error, sync.Missing
	if change.Count > 0 {
		v.Lag = max(now.Sub(change.Since), time.Millisecond).Seconds()
		v.late = min(now.Sub(change.Since), now.Sub(b.Started)) > maxLag
	}
	if v.Backup != nil {
		v.Backup.Age = now.Sub(v.Backup.Receipt.At)
	}
	v.wrongID, v.conflict = b.WrongIdentity, conflictText(v.rival, now)
	v.earlierStore = contents.Others && v.Backup == nil && !b.NewStore
	return v, nil
}

const earlierStoreText = "this store started empty, but the bucket has backups of an earlier one: restore the newest, or run agentmbx relay backup to keep this store"

// listConditions returns one entry for each kind of problem, with an empty text if it is
// absent. The texts contain no addresses, so they are fit for alerts and /readyz.
func (v bucketView) listConditions() []alerting.Condition {
	when := func(present bool, subject, text string) alerting.Condition {
		if !present {
			text = ""
		}
		return alerting.Condition{Kind: alertOffsite, Subject: subject, Text: text}
	}
	return []alerting.Condition{
		when(v.Error != "", "bucket", "the bucket cannot be updated, so new revocations and backups would be lost with the volume"),
		when(v.late && v.Error == "", "lag", "a revocation has waited over 10 seconds for its upload to the bucket"),
		when(v.missing > 0, "rollback", fmt.Sprintf("the store lacks %d revocations, denials or other admin changes that the bucket has, so it was rolled back or replaced: restore a backup to merge them", v.missing)),
		when(v.conflict != "", "two relays", v.conflict),
		when(v.earlierStore, "earlier store", earlierStoreText),
		when(v.wrongID, "identity", "the age identity does not match the recipient, so a restore would fail: correct MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_RECIPIENT"),
		when(v.damaged, "damaged", "the newest off-site backup is damaged: check it again with agentmbx relay verify, or take another with agentmbx relay backup"),
	}
}

// alertConditions is like listConditions, but refers the operator to the status for
// problems whose cause it shows.
func (v bucketView) alertConditions() []alerting.Condition {
	list := v.listConditions()
	for i, t := range list {
		if t.Text != "" && (t.Subject == "bucket" || t.Subject == "lag") {
			list[i].Text += "; see: agentmbx relay status"
		}
	}
	return list
}

// BucketStatus returns nil if there is no bucket. Public problems omit the details.
func (m *Manager) BucketStatus(ctx context.Context, backupJob *jobs.State) (status *BucketStatus, problems, public []string) {
	if m.bucket == nil {
		return nil, nil, nil
	}
	v, err := m.bucket.readView(ctx)
	if err != nil {
		return nil, []string{"cannot read the state of the bucket: " + err.Error()}, nil
	}
	for _, t := range v.listConditions() {
		if t.Text == "" {
			continue
		}
		public = append(public, t.Text)
		if t.Subject == "bucket" {
			t.Text += ": " + v.Error
		}
		if t.Subject == "two relays" && v.rival.Host != "" {
			t.Text += fmt.Sprintf(" (the other was last seen on the machine %q)", v.rival.Host)
		}
		problems = append(problems, t.Text)
	}
	idle := backupJob != nil && backupJob.LastOK != nil && backupJob.Running == nil && backupJob.Wanted == ""
	if idle && len(problems) == 0 && v.Backup == nil && !v.CheckedAt.IsZero() {
		const text = "the bucket has no backup: take one with agentmbx relay backup"
		problems, public = append(problems, text), append(public, text)
	}
	return &v.BucketStatus, problems, public
}
