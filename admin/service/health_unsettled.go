package service

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
)

// shortageTime is longer than a new process takes to find that memory is short.
const shortageTime = 3 * time.Minute

// checkUnsettled finds the kinds of condition that may be absent only because their checks have
// no result yet, as after a restart. Their open alerts are not resolved.
func (s *survey) checkUnsettled() {
	mark := func(unknown bool, kinds ...*health.Kind) {
		if unknown {
			s.unsettled = append(s.unsettled, kinds...)
		}
	}
	has := func(kind *health.Kind) bool {
		return slices.ContainsFunc(s.found, func(c health.Condition) bool { return c.Kind == kind })
	}
	backup := s.Job(admin.JobBackup)
	mark(backup.Last == nil, health.BackupFailed)
	mark(s.Job(admin.JobDrill).Last == nil, health.DrillFailed)
	mark(backup.Running != nil || backup.Wanted != "", health.BackupRecipientChanged, health.BackupMissing)
	mark(!s.folder.Listed || has(health.BackupFolder), health.BackupFolder, health.BackupBad, health.BackupSpace, health.BackupMissing)
	mark(has(health.BucketUnset), health.BucketKinds()...)
	mark(s.lastOutcome(admin.JobPurge) == store.OutcomeCrashed, health.PurgeStuck)
	mark(s.lastOutcome(admin.JobEvidence) == store.OutcomeCrashed, health.EvidenceWaiting)
	mark(s.l.o.Now().Sub(s.l.started).Abs() < shortageTime, health.MemoryShort)
	if s.Issuer != nil {
		mark(s.Issuer.FetchedAt.Before(s.l.started.Truncate(time.Second)), health.IssuerFailing, health.IssuerUnusable, health.IssuerNoKeys)
		mark(s.lastOutcome(admin.JobDeny) != store.OutcomeOK, health.DenyListStale)
	}
	for _, c := range findSettingProblems(s.live) { // a deploy hides them for a while
		mark(true, c.Kind)
	}
}

// lastOutcome returns "" for a job that has not run.
func (s *survey) lastOutcome(job string) string {
	if j := s.Job(job); j != nil && j.Last != nil {
		return j.Last.Outcome
	}
	return ""
}
