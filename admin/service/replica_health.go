package service

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// entryReport is the kind of store.Entry that holds a replicaReport, by replica ID.
const entryReport = "replica-health"

// reportLife is how long the report of a replica that has gone stays in the store.
const reportLife = time.Hour

// deployTime is how long after the last start or reload replicas may still differ.
const deployTime = 45 * time.Second

// longestDeploy is how long two replicas may differ while others keep starting.
const longestDeploy = 10 * time.Minute

// replicaReport is what a replica shows the others after each check. Its times are on the
// database's clock.
type replicaReport struct {
	At            time.Time         `json:"at"` // first, so that the store need not transfer the rest again
	Conditions    []admin.Condition `json:"conditions,omitempty"`
	Settings      map[string]string `json:"settings,omitempty"` // see Options.AgreedSettings
	SettingsSince time.Time         `json:"settings_since"`
	NeedsBucket   bool              `json:"needs_bucket,omitempty"` // it takes backups, and has no bucket
	Bucket        string            `json:"bucket,omitempty"`       // the URL of its folder in the bucket
	ReachesURL    bool              `json:"reaches_url,omitempty"`  // its last probe of the public URL succeeded
	Backup        *backup.Manifest  `json:"backup,omitempty"`       // the newest verified one in its folder
	Setup         *admin.Setup      `json:"setup,omitempty"`
	// RecordsPresence is false for a replica of 0.12.0, whose hosts may seem offline.
	RecordsPresence bool `json:"records_presence,omitempty"`
}

// readReport returns the zero report for a replica that has none, such as one of an earlier
// release.
func readReport(r store.Reader, id string) (replicaReport, error) {
	return store.EntryJSON[replicaReport](r, entryReport, id)
}

// publishReport stores this replica's report.
func (rs *replicaSet) publishReport(tx store.Tx, report replicaReport) (err error) {
	if report.At, err = tx.Now(); err != nil {
		return err
	}
	report.SettingsSince = report.At
	if old := rs.lastReport.Load(); old != nil && maps.Equal(old.Settings, report.Settings) {
		report.SettingsSince = old.SettingsSince
	}
	rs.lastReport.Store(&report)
	return store.PutEntry(tx, entryReport, rs.id, report, reportLife)
}

// liveReplica is a live replica with its report.
type liveReplica struct {
	admin.Replica
	replicaReport
}

// checkReplicas adds the replicas of a shared store, their reports and their backups to the survey.
func (s *survey) checkReplicas(r store.Reader) error {
	if !s.l.o.Store.IsShared() {
		return nil
	}
	list, err := s.l.replicas.readReplicas(r)
	if err != nil {
		return err
	}
	now, err := r.Now()
	if err != nil {
		return err
	}
	var live []liveReplica
	backups := map[string]*backup.Manifest{}
	for _, p := range list {
		if p.Leader {
			s.Leader = &p
		}
		if !p.Live {
			continue
		}
		report, err := readReport(r, p.ID)
		if err != nil {
			return err
		}
		live = append(live, liveReplica{p, report})
		if p.Self {
			s.Replica = p.Name
		} else {
			backups[p.ID] = report.Backup
		}
	}
	s.Replicas, s.live = len(live), live
	s.checkLock()
	if s.Backup, err = s.l.backups.NewestBackup(r, s.folder.Backups, backups); err != nil {
		return err
	}
	if err := s.completeFromPeers(r); err != nil {
		return err
	}
	outage, err := s.l.replicas.mayBeOutage(r)
	if err != nil {
		return err
	}
	s.add(slices.DeleteFunc(compareReports(live, now), func(c health.Condition) bool { return outage && c.Kind == health.ReplicaSilent })...)
	return s.checkLeader(r, now)
}

// completeFromPeers adds what a command without the replicas' settings would omit.
func (s *survey) completeFromPeers(r store.Reader) error {
	if s.thorough && s.Enrolment == "" && slices.ContainsFunc(s.live, func(p liveReplica) bool { return !p.At.IsZero() }) { // such a replica stores its authority
		a, err := relay.ReadAuthority(r)
		if err != nil {
			return err
		}
		s.Enrolment = cmp.Or(map[string]string{relay.AuthorityApproval: relay.EnrolByApproval, relay.AuthorityJWKS: relay.EnrolByAccount}[a.Name], relay.EnrolOpen)
	}
	if p := s.l.peerWithBucket(s.live); p != nil && !s.l.serving.Load() {
		status, err := backupjobs.StoredBucketStatus(r, p.Bucket, s.l.now())
		s.Offsite = &status
		return err
	}
	return nil
}

// saturatedLock is the Status.LockShare from which the lock limits the relay.
const saturatedLock = 0.9

// checkLock adds up the replicas' shares of the write lock.
func (s *survey) checkLock() {
	sum := 0.0
	for _, p := range s.live {
		sum += p.LockShare
	}
	s.LockShare = min(1, math.Round(100*sum)/100)
	s.add(health.LockSaturated.If(s.LockShare >= saturatedLock))
}

// checkLeader finds that there has been no leader for too long.
func (s *survey) checkLeader(r store.Reader, now time.Time) error {
	o := s.l.o
	couldLead := func(p liveReplica) bool { return store.Time(o.Now()).Sub(p.StartedAt) > o.LeaseTime }
	if s.Leader != nil || !slices.ContainsFunc(s.live, couldLead) {
		return nil
	}
	lease, err := r.Lease()
	s.add(health.NoLeader.If(err == nil && now.Sub(lease.Expires) > o.LeaseTime))
	return err
}

// compareReports finds the replicas whose reports are old, and the problems in their settings.
// A deploy in progress delays a new problem, but does not end one that is already reported.
func compareReports(live []liveReplica, now time.Time) (found []health.Condition) {
	live = slices.DeleteFunc(slices.Clone(live), func(p liveReplica) bool { return p.At.IsZero() })
	var settled time.Time
	var reported []admin.Condition
	var steady []liveReplica
	for _, p := range live {
		if now.Sub(p.At) > health.MaxAge {
			found = append(found, health.ReplicaSilent.Because(p.Name, ""))
		}
		if end := p.SettingsSince.Add(deployTime); end.After(settled) {
			settled = end
		}
		if now.Sub(p.SettingsSince) >= longestDeploy {
			steady = append(steady, p)
		}
		reported = append(reported, p.Conditions...)
	}
	for _, c := range findSettingProblems(steady) {
		reported = append(reported, admin.NewCondition(c))
	}
	for _, c := range findSettingProblems(live) {
		switch i := slices.IndexFunc(reported, admin.NewCondition(c).SameAs); {
		case i >= 0:
			c.Since = reported[i].Since
		case now.Before(settled):
			continue
		default:
			c.Since = store.Time(settled)
		}
		found = append(found, c)
	}
	return found
}

// findSettingProblems finds that two or more replicas have no bucket, or disagree on settings.
func findSettingProblems(live []liveReplica) []health.Condition {
	noBucket, names := len(live) > 1, map[string]string{}
	for _, p := range live {
		noBucket = noBucket && p.NeedsBucket
		maps.Copy(names, p.Settings)
	}
	found := []health.Condition{health.NoBucket.If(noBucket)}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		found = append(found, compareSetting(live, name))
	}
	return health.OnlyActive(found)
}

// compareSetting ignores replicas whose release does not have the setting.
func compareSetting(live []liveReplica, name string) health.Condition {
	holders := map[string][]string{}
	for _, p := range live {
		if value, known := p.Settings[name]; known {
			holders[value] = append(holders[value], p.Name)
		}
	}
	if len(holders) < 2 {
		return health.ReplicaMismatch.If(false)
	}
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(holders)) {
		parts = append(parts, fmt.Sprintf("%q on %s", value, strings.Join(holders[value], ", ")))
	}
	return health.ReplicaMismatch.Because(name, strings.Join(parts, " but "))
}

// listConditions returns this process's conditions, followed by those that only other replicas
// report. A condition of the store takes the earliest start that any replica knows.
func (s *survey) listConditions() []admin.Condition {
	list := s.l.exportConditions(s.l.monitor.With(s.found))
	for i, c := range list {
		if c.Replica != "" && len(s.live) > 1 && s.l.serving.Load() { // as the others show it
			list[i].Text = "replica " + c.Replica + ": " + c.Text
		}
	}
	for _, p := range s.live {
		if p.Self {
			continue
		}
		for _, c := range p.Conditions {
			if c.Replica != "" {
				c.Text = "replica " + p.Name + ": " + c.Text
				list = append(list, c)
			} else if i := slices.IndexFunc(list, c.SameAs); i >= 0 && c.Since.Before(list[i].Since) {
				list[i].Since = c.Since
			} else if i < 0 && s.l.o.Offsite == nil && strings.HasPrefix(c.ID, "bucket-") { // this process cannot check it
				list = append(list, c)
			}
		}
	}
	if c := health.DescribeUnconfirmed(s.l.monitor.Unconfirmed(s.ledger, s.listActive())); c.Active() {
		list = append(list, s.l.exportCondition(c))
	}
	return list
}

// listActive returns the conditions of all replicas.
func (s *survey) listActive() []health.Condition {
	return slices.Concat(s.found, s.l.monitor.Reported(), s.listPeerConditions())
}

// listPeerConditions returns the conditions that other replicas report of themselves.
func (s *survey) listPeerConditions() (list []health.Condition) {
	for _, p := range s.live {
		for _, c := range p.Conditions {
			if p.Self || c.Replica == "" {
				continue
			}
			kind := health.Lookup(c.ID)
			if kind.ID != c.ID { // it is from a later release
				kind = &health.Kind{ID: c.ID, Severity: c.Severity}
			}
			list = append(list, health.Condition{Kind: kind, Subject: c.Subject, Cause: c.Cause, Since: c.Since})
		}
	}
	return list
}

// readPeers returns the other live replicas that have reported, oldest first. There are none
// on SQLite.
func (rs *replicaSet) readPeers(r store.Reader) (peers []liveReplica, err error) {
	if !r.IsShared() {
		return nil, nil
	}
	list, err := rs.readReplicas(r)
	for _, p := range list {
		report, err := readReport(r, p.ID)
		if err != nil {
			return nil, err
		}
		if p.Live && !p.Self && !report.At.IsZero() {
			peers = append(peers, liveReplica{p, report})
		}
	}
	return peers, err
}

// ReplicaSettings returns the Options.AgreedSettings of the oldest running replica, or nil.
func ReplicaSettings(r store.Reader) (map[string]string, error) {
	peers, err := (&replicaSet{serving: new(atomic.Bool)}).readPeers(r)
	if len(peers) == 0 {
		return nil, err
	}
	return peers[0].Settings, err
}
