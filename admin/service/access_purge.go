package service

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// PurgeAccount implements [admin.API].
func (l *Local) PurgeAccount(ctx context.Context, a admin.AccountAction) (r admin.AccountResult, err error) {
	if err := a.Validate(reasonRequired); err != nil {
		return r, err
	}
	r.DryRun = a.DryRun
	if r.Account, err = l.readAccount(ctx, a.Account); err != nil {
		return r, err
	}
	if !isFullPurgeRunning(r.Account) || a.DryRun {
		if err := l.startPurge(ctx, a, &r); err != nil {
			return r, err
		}
	}
	hasWork := r.Changed || r.Account.Progress != nil
	if a.DryRun && hasWork {
		r.Account.Remains = l.listRemains(ctx, l.now())
		return r, nil
	}
	if !a.DryRun {
		if _, err := l.o.Relay.ContinuePurge(ctx, a.Account); err != nil {
			return r, translateError(err)
		}
	}
	r.Account, err = l.Account(ctx, a.Account)
	return r, err
}

// isFullPurgeRunning reports whether a purge is under way that covers all hosts of the account.
// One that repeats after a restore spares the hosts that enrolled after an unblock.
func isFullPurgeRunning(a admin.Account) bool {
	switch {
	case a.Progress == nil, a.Purge == nil:
		return false
	case a.Purge.FinishedAt.IsZero(): // it is not a repeat
		return true
	}
	return a.Block != nil && a.Hosts == 0
}

// startPurge does nothing for an account that is already purged.
func (l *Local) startPurge(ctx context.Context, a admin.AccountAction, r *admin.AccountResult) (err error) {
	plan, err := l.planPurge(ctx, r.Account)
	if err != nil {
		return err
	}
	if a.DryRun {
		r.Plan = &plan
	}
	if plan.Keys == 0 && r.Account.State == admin.AccountPurged {
		return nil
	}
	r.Changed, err = l.o.Relay.StartPurge(ctx, a.Account, a.ForRelay(a.DryRun))
	return translateError(err)
}

// planPurge returns ErrNotFound if the store has nothing of the account.
func (l *Local) planPurge(ctx context.Context, a admin.Account) (relay.PurgeCounts, error) {
	plan, err := store.View(ctx, l.o.Store, func(reader store.Reader) (relay.PurgeCounts, error) { return relay.PlanPurge(reader, a.Name) })
	if err == nil && plan.Keys == 0 && !isListedAccount(a) {
		err = fmt.Errorf("%w: there is no account %q: names are case-sensitive; see agentmbx relay admin accounts", errkind.ErrNotFound, a.Name)
	}
	return plan, err
}

func purgeDue(r store.Reader, _ time.Time) (bool, error) {
	_, due, err := relay.NextPurge(r)
	return due, err
}

// purgeCondition reports a failed run of the job until the purge is finished, which a
// command may do without another run.
func purgeCondition(r store.Reader, j *jobs.State) (health.Condition, error) {
	if j == nil || j.Last == nil || j.Last.Outcome != store.OutcomeFailed {
		return health.PurgeStuck.If(false), nil
	}
	if _, due, err := relay.NextPurge(r); err != nil || !due {
		return health.PurgeStuck.If(false), err
	}
	return health.PurgeStuck.When("an account's purge is unfinished, and the last attempt failed: " + j.Last.Detail), nil
}

// runPurges is the job. Its detail names no account.
func (l *Local) runPurges(ctx context.Context, t *jobs.Task) (string, error) {
	for purged := 0; ; {
		var account string
		var progress *relay.PurgeProgress
		if err := l.o.Store.View(ctx, func(reader store.Reader) (err error) {
			var due bool
			account, due, err = relay.NextPurge(reader)
			if due {
				progress, err = relay.ReadPurgeProgress(reader, account)
			}
			return err
		}); err != nil || progress == nil {
			return fmt.Sprintf("%d finished", purged), err
		}
		t.Progress(progress.Stage, int64(progress.Step), int64(progress.Steps))
		finished, err := l.o.Relay.ContinuePurge(ctx, account)
		if err != nil {
			return "", err
		}
		if finished {
			purged++
		}
	}
}

// listRemains describes the data that remains after a purge that ended at finished.
func (l *Local) listRemains(ctx context.Context, finished time.Time) *admin.Remains {
	r := &admin.Remains{Backups: []admin.RemainingBackup{}, Other: []string{
		"the account's name and block, and its public keys as revoked",
		"denials of its hosts and client IDs",
		"relay log entries and alerts that name its hosts",
		"backups and replaced stores outside the backup folder",
	}}
	if l.backups.Bucket != nil && l.backups.Bucket.Client().AppendOnly() {
		r.Other = append(r.Other, "names of its earlier revoked keys in the bucket's revocation records, until they expire",
			"any copy of its waiting mail in the bucket, until a lifecycle rule removes it")
	} else if l.o.Offsite != nil {
		r.Other = append(r.Other, "names of its earlier revoked keys in the bucket's last 10 revocation records",
			"any copy of its waiting mail in the bucket: normally for minutes, but until that copy expires if this store has not merged it")
	}
	if l.o.Evidence {
		r.Other = append(r.Other, "evidence about other hosts that names a sender, and delivered events for 7 days")
	}
	l.backups.EachLocation(ctx, func(list []backup.Entry, err error) {
		if err != nil {
			r.Unlisted = append(r.Unlisted, err.Error())
		} else {
			addRemainingBackups(r, list, finished, l.backups.Policy(), l.now())
		}
	})
	return r
}

// addRemainingBackups adds the backups of one location, which are ordered newest first.
func addRemainingBackups(r *admin.Remains, list []backup.Entry, finished time.Time, policy backupjobs.Policy, now time.Time) {
	rule, dayRule := policy.NewRule(), policy.NewRule()
	days := policy.FirstOfDays(now)
	if len(days) > 0 && len(list) > 0 { // the next backup may replace today's
		dayRule.Count(backup.Manifest{At: days[0].At, StoreRestored: list[0].Receipt.StoreRestored})
	}
	for _, e := range list {
		b := admin.RemainingBackup{Path: e.Path, TakenAt: e.Receipt.At}
		checked := e.Verified || !e.FailedAt.IsZero()
		if e.Ours && e.Receipt.N > 0 && checked {
			b.PrunedAfter, b.Until = rule.Remaining(e.Receipt, policy.Backup.Spec != ""), jobs.NextAfter(policy.Backup.Spec, now)
			for n := 1; n < b.PrunedAfter && !b.Until.IsZero(); n++ { // zero without a schedule
				b.Until = jobs.NextAfter(policy.Backup.Spec, b.Until)
			}
			if left := dayRule.RemainingDays(e.Receipt); left >= len(days) {
				b.PrunedAfterDays = left
			} else if days[left].N > b.PrunedAfter {
				b.PrunedAfter, b.Until = days[left].N, days[left].At
			}
			if e.Verified {
				rule.Count(e.Receipt)
				dayRule.Count(e.Receipt)
			}
		}
		if !b.TakenAt.After(finished) {
			r.Backups = append(r.Backups, b)
		}
	}
}
