package service

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// survey is one reading of the relay's state, with the conditions that it shows. The status,
// /readyz and the health monitor all use it, so a check that is added here reaches them all.
type survey struct {
	admin.Status
	l *Local
	// thorough includes the relay's own status, and reads the backup folder and the evidence
	// file again. Anyone can ask for a survey without it.
	thorough bool
	onlyJobs []string // limits Status.Jobs, unless it is empty

	found []health.Condition // the active conditions of this process and of the store
	live  []liveReplica      // nil on SQLite

	// Only a thorough survey sets these; see health.Survey.
	unsettled []*health.Kind
	ledger    health.Ledger
	baselines health.Baselines
	endNotes  map[*health.Kind]string

	folder     backupjobs.FolderStatus
	lastBackup backupjobs.LastBackup

	inherited     inheritance // zero unless the relay is a staging copy
	expiryCovered time.Time   // MailExpiring reports the mail that was urgent by then
}

// checkedJobs are the jobs whose state a condition depends on.
var checkedJobs = []string{admin.JobBackup, admin.JobDrill, admin.JobDeny, admin.JobPurge, admin.JobEvidence}

// runSurvey reads the relay's state. A survey reads several sources in turn, and a change between
// two of them can look like a problem. So a survey that finds a new problem is repeated.
func (l *Local) runSurvey(ctx context.Context, thorough bool, onlyJobs ...string) (*survey, error) {
	s := &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	if err := s.run(ctx); err != nil || !slices.ContainsFunc(s.found, l.monitor.IsNewProblem) {
		return s, err
	}
	s = &survey{l: l, thorough: thorough, onlyJobs: onlyJobs}
	return s, s.run(ctx)
}

func (s *survey) add(list ...health.Condition) { s.found = append(s.found, health.OnlyActive(list)...) }

func (s *survey) run(ctx context.Context) (err error) {
	l := s.l
	if s.thorough {
		if err := s.checkRelay(ctx); err != nil {
			return err
		}
	}
	s.Backend, s.ReadOnlyBucket, s.Issuer = admin.BackendSQLite, l.o.ReadOnlyBucket, l.issuer.keyState()
	if l.o.Store.IsShared() {
		s.Backend = admin.BackendPostgreSQL
	}
	s.checkShare()
	if err := l.parts.Misspelt; err != nil {
		s.add(health.SettingMisspelt.Because("", strings.ReplaceAll(err.Error(), "\n", "; ")))
	}
	s.add(l.monitor.Stalled())
	if s.Jobs, err = l.jobs.StatesOf(ctx, s.onlyJobs...); err != nil {
		return err
	}
	s.folder = l.backups.FolderStatus(ctx, s.thorough)
	s.Backup = backupjobs.NewestVerified(s.folder.Backups)
	s.add(s.folder.Conditions...)
	before := len(s.found)
	if err := l.o.Store.View(store.WithRecurring(ctx, "survey"), func(r store.Reader) error {
		s.found, s.unsettled, s.endNotes = s.found[:before], nil, map[*health.Kind]string{} // a view may run again
		return s.checkStore(r)
	}); err != nil {
		return err
	}
	s.Ready = l.o.Relay.Ready()
	expectsBackups := l.backups.Policy().Backup.Spec != "" || l.o.EncryptionProblem() != ""
	if err := l.backups.CheckEncryption(ctx); err != nil && l.serving.Load() && expectsBackups {
		s.add(health.BackupUnencrypted.When("backups are " + err.Error()))
	}
	s.add(evidenceConditions(s.Status, s.inherited)...)
	s.checkEvidenceFile(ctx)
	s.checkProcess()
	bucket, err := l.backups.CheckBucket(ctx, s.Job(admin.JobBackup), s.lastBackup)
	if err != nil {
		return err
	}
	s.Offsite = cmp.Or(bucket.Status, s.Offsite)
	s.add(bucket.Found...)
	s.unsettled = append(s.unsettled, bucket.Unsettled...)
	s.checkIdentity()
	s.add(l.issuer.listConditions(s.Status)...)
	s.checkChannels()
	s.checkJobs()
	if err := s.checkExpiry(ctx); err != nil {
		return err
	}
	return s.checkForecast(ctx)
}

func (s *survey) checkRelay(ctx context.Context) (err error) {
	if s.Status.Status, err = s.l.o.Relay.Status(ctx); err != nil {
		return err
	}
	s.add(health.Overloaded.If(s.l.o.Relay.Overloaded()))
	for _, f := range s.l.o.Relay.Findings(s.Status.Status) {
		c := health.FromFinding(f)
		switch c.Kind {
		case health.HeartbeatStale:
			stopped, err := s.l.hasStoppedCleanly(ctx)
			if err != nil {
				return err
			}
			if stopped {
				c = health.Stopped.If(true)
			}
		case health.StoreFull:
			c.AlertText = "the disk is full: new mail and new hosts are refused until you free disk space; " + describeFreeSpace(s.Store)
			if !s.l.o.Store.IsShared() {
				c = c.WithNote(s.l.backups.ReplacedNote())
			}
		case health.Maintenance: // it may have been left on by mistake
			c.AlertAt = s.Maintenance.Since.Add(time.Hour)
			c.AlertText = "maintenance mode has refused new mail for over an hour; to end it, run: agentmbx relay admin maintenance off"
		}
		s.add(c)
	}
	return nil
}

// checkProcess finds the problems that only a running relay knows.
func (s *survey) checkProcess() {
	process := s.l.o.Process
	if process == nil {
		return
	}
	if ages := process.AmbiguousAges(); ages != "" {
		s.add(health.AgeAmbiguous.Because("", ages))
	}
	kind := health.Certificate
	problem, invalid := process.CertificateProblem()
	if invalid {
		kind = health.CertificateInvalid
	}
	s.add(kind.When(problem))
}

// checkShare checks the file system of an SQLite store.
func (s *survey) checkShare() {
	if !s.thorough || s.Backend != admin.BackendSQLite {
		return
	}
	if problem, fix := safefile.ShareWarning(s.l.o.Backups.StoreDir, "MBX_RELAY_DIR"); problem != "" {
		s.add(health.StoreOnShare.When(problem + ": " + fix))
	}
}

// storeCheck adds the conditions that it finds in the store to a survey.
type storeCheck func(*survey, store.Reader) error

// storeChecks run in this order, which is also that of their conditions in the status.
var storeChecks = []storeCheck{
	(*survey).checkOrigin, (*survey).checkRecovery, (*survey).checkRecoverable, (*survey).checkAuthority, (*survey).checkDeliveries,
	(*survey).checkReplicas, (*survey).checkQueues, (*survey).checkSweep, (*survey).checkNotices, (*survey).checkTokens,
}

// registerStoreCheck adds a check that may run last. Call it from an init function in the check's file.
func registerStoreCheck(check storeCheck) { storeChecks = append(storeChecks, check) }

// checkStore reads counters and a bounded number of rows.
func (s *survey) checkStore(r store.Reader) error {
	in, err := r.Info()
	if err != nil {
		return err
	}
	s.CreatedAt = in.CreatedAt
	if s.inherited, err = s.l.readInheritance(r); err != nil {
		return err
	}
	if s.thorough {
		if s.ledger, err = health.ReadLedger(r); err != nil {
			return err
		}
	}
	for _, check := range storeChecks {
		if err := check(s, r); err != nil {
			return err
		}
	}
	if j := s.Job(admin.JobBackup); j != nil && j.LastOK != nil {
		if s.lastBackup, err = backupjobs.ReadLastBackup(r, *j.LastOK); err != nil {
			return err
		}
	}
	if s.Denials, err = r.DenialCount(); err != nil {
		return err
	}
	s.Evidence, err = s.l.evidenceCounts(r)
	return err
}

func (s *survey) checkEvidenceFile(ctx context.Context) {
	switch problem := s.l.o.EvidenceProblem; {
	case !s.thorough:
		s.add(health.EvidenceLost.If(s.l.monitor.Has(health.EvidenceLost)))
	case problem != nil && s.Evidence != nil:
		s.add(health.EvidenceLost.When(problem(ctx)))
	}
}

// isLeader reports whether this process runs the scheduled jobs.
func (s *survey) isLeader() bool {
	if !s.l.o.Store.IsShared() {
		return true
	}
	return s.Leader != nil && s.Leader.Self
}
