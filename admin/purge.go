package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// JobPurge finishes the purges that were interrupted or that a restore has undone.
const JobPurge = "purge"

// Remains says where data of a purged account is still stored.
type Remains struct {
	Backups []RemainingBackup `json:"backups"`
	// Unlisted has an error for each backup location that could not be read.
	Unlisted []string `json:"unlisted,omitempty"`
	Other    []string `json:"other"`
}

// RemainingBackup is a backup that was taken before a purge finished.
type RemainingBackup struct {
	Path    string    `json:"path"`
	TakenAt time.Time `json:"taken_at,omitzero"`
	// PrunedAfter is how many more backups it takes to prune it; 0 if it is never pruned.
	PrunedAfter int `json:"pruned_after,omitempty"`
	// Until estimates that time from the backup schedule.
	Until time.Time `json:"until,omitzero"`
}

// Expiry says when the backup goes.
func (b RemainingBackup) Expiry() string {
	switch {
	case b.PrunedAfter == 0:
		return "until you delete it"
	case b.Until.IsZero():
		return fmt.Sprintf("until you take %d more", b.PrunedAfter)
	}
	return "until about " + b.Until.UTC().Format(time.DateOnly)
}

// PurgeAccount implements AccountWriter.
func (l *Local) PurgeAccount(ctx context.Context, a AccountAction) (r AccountResult, err error) {
	if err := a.checkWhy(); err != nil {
		return r, err
	}
	r.DryRun = a.DryRun
	if r.Account, err = l.readAccount(ctx, a.Account); err != nil {
		return r, err
	}
	if !r.Account.purgingAll() || a.DryRun {
		if err := l.startPurge(ctx, a, &r); err != nil {
			return r, err
		}
	}
	if a.DryRun && (r.Changed || r.Account.Progress != nil) {
		r.Account.Remains = l.remains(ctx, l.now())
		return r, nil
	}
	if !a.DryRun {
		if _, err := l.o.Relay.ContinuePurge(ctx, a.Account); err != nil {
			return r, actionError(err)
		}
	}
	r.Account, err = l.Account(ctx, a.Account)
	return r, err
}

// purgingAll reports whether a purge is under way that covers all hosts of the account.
// One that repeats after a restore spares the hosts that enrolled after an unblock.
func (a Account) purgingAll() bool {
	return a.Progress != nil && a.Purge != nil && (a.Purge.FinishedAt.IsZero() || a.Block != nil && a.Hosts == 0)
}

// startPurge does nothing for an account that is already purged.
func (l *Local) startPurge(ctx context.Context, a AccountAction, r *AccountResult) (err error) {
	var plan relay.PurgeCounts
	if err := l.o.Store.View(ctx, func(v store.Reader) (err error) { plan, err = relay.PlanPurge(v, a.Account); return err }); err != nil {
		return err
	}
	if a.DryRun {
		r.Plan = &plan
	}
	switch {
	case plan.Keys == 0 && !r.Account.known():
		return noAccount(a.Account)
	case plan.Keys == 0 && r.Account.State == AccountPurged:
		return nil
	}
	r.Changed, err = l.o.Relay.StartPurge(ctx, a.Account, a.forRelay(a.DryRun))
	return actionError(err)
}

func purgeDue(r store.Reader, _ time.Time) (bool, error) {
	_, due, err := relay.NextPurge(r)
	return due, err
}

// purge is the job. Its detail names no account.
func (l *Local) purge(ctx context.Context, t *jobs.Task) (string, error) {
	for purged := 0; ; {
		var account string
		var progress *relay.PurgeProgress
		if err := l.o.Store.View(ctx, func(v store.Reader) (err error) {
			var due bool
			if account, due, err = relay.NextPurge(v); due {
				progress, err = relay.ReadPurgeProgress(v, account)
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

// remains describes what a purge that finished at a time has not removed.
func (l *Local) remains(ctx context.Context, finished time.Time) *Remains {
	r := &Remains{Backups: []RemainingBackup{}, Other: []string{
		"the account's name and block, and its public keys as revoked",
		"denials of its hosts and client IDs",
		"relay log entries and alerts that name its hosts",
		"backups and replaced stores outside the backup folder",
	}}
	if l.o.Offsite != nil {
		r.Other = append(r.Other, "names of its earlier revoked keys in the bucket's last 10 revocation records")
	}
	if l.o.Evidence {
		r.Other = append(r.Other, "evidence about other hosts that names a sender, and delivered events for 7 days")
	}
	list, err := l.Backups(ctx)
	if err != nil {
		r.Unlisted = append(r.Unlisted, err.Error())
	}
	policy := l.policy.Load()
	newer := map[bool]int{} // verified backups so far, in the folder and in the bucket
	for _, e := range list {
		remote := strings.Contains(e.Path, "://")
		if e.Receipt.At.IsZero() && (e.Path == l.o.Backups.Dir || l.o.Offsite != nil && e.Path == l.o.Offsite.Folder.URL()) {
			r.Unlisted = append(r.Unlisted, e.Path+": "+e.Problem)
			continue
		}
		b := RemainingBackup{Path: e.Path, TakenAt: e.Receipt.At}
		if pruned(e) {
			b.PrunedAfter = max(policy.keep-newer[remote], 1)
			b.Until = l.afterBackups(policy.backup.spec, b.PrunedAfter)
		}
		if pruned(e) && e.Verified {
			newer[remote]++
		}
		if !e.Receipt.At.After(finished) {
			r.Backups = append(r.Backups, b)
		}
	}
	return r
}

// pruned reports whether retention will remove a backup.
func pruned(e backup.Entry) bool {
	return e.Ours && e.Receipt.N > 0 && (e.Verified || !e.FailedAt.IsZero())
}

// afterBackups returns the time of the nth next scheduled backup, or zero.
func (l *Local) afterBackups(spec string, n int) time.Time {
	at := l.now()
	for ; n > 0 && !at.IsZero(); n-- {
		at = jobs.NextAfter(spec, at)
	}
	return at
}
