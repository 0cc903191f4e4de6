package service

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
)

// Status implements [admin.API]. It reads counters, each job's last runs and the backup
// manifests.
func (l *Local) Status(ctx context.Context) (admin.Status, error) {
	l.monitor.Recheck(ctx)
	s, err := l.runSurvey(ctx, true)
	if err != nil && !l.o.Relay.Damaged() {
		return s.Status, err
	}
	if err != nil { // show the cause and the next step instead of an error
		s.found = []health.Condition{health.StoreDamaged.When(relay.DamageText()), health.StatusUnreadable.When("this status is incomplete: " + err.Error())}
	}
	if s.Offsite != nil && s.Offsite.Lag > 0 { // the caller may be in AwaitBucket
		l.backups.UploadSoon()
	}
	s.add(l.backups.CheckNeverPruned(s.CreatedAt))
	if l.o.Process != nil {
		s.BackupSettings = l.o.Process.BackupSettings()
	}
	s.Setup, s.Conditions = s.findSetup(), s.listConditions()
	s.Problems = admin.ProblemsOf(s.Conditions)
	return s.Status, nil
}

// problemsTimeout is how long Problems waits for a shared store.
const problemsTimeout = 2 * time.Second

// Problems returns this process's problems for public health checks, apart from those in
// relay.Status. They contain no paths or commands.
func (l *Local) Problems(ctx context.Context) (list []string) {
	if l.o.Store.IsShared() { // the database may hang
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, problemsTimeout)
		defer cancel()
	}
	l.monitor.Recheck(ctx)
	s, err := l.runSurvey(ctx, false, checkedJobs...)
	if err != nil {
		s.found = []health.Condition{health.StatusUnreadable.If(true)}
	}
	for _, c := range append(s.found, l.monitor.Reported()...) {
		if c.Severity != health.Notice && !c.Private && !slices.Contains(list, c.Summary) {
			list = append(list, c.Summary)
		}
	}
	return list
}

// conditionsTimeout is how long Conditions waits for the store.
const conditionsTimeout = 3 * time.Second

// Conditions implements [admin.API].
func (l *Local) Conditions(ctx context.Context) ([]admin.Condition, error) {
	status, err := l.statusCall.Share(ctx, l.log, conditionsTimeout, l.Status)
	if err == nil {
		return append([]admin.Condition{}, status.Conditions...), nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	list := l.KnownConditions()
	if !l.monitor.Has(health.StoreFailing) && !l.monitor.Has(health.StatusUnreadable) {
		c := health.StatusUnreadable.Because("", err.Error())
		c.Since = l.now()
		list = append(list, l.exportCondition(c))
	}
	return list, nil
}

// KnownConditions returns this process's conditions as of its last check. It never blocks.
func (l *Local) KnownConditions() []admin.Condition { return l.exportConditions(l.monitor.Active()) }

func (l *Local) exportConditions(list []health.Condition) (exported []admin.Condition) {
	for _, c := range list {
		exported = append(exported, l.exportCondition(c))
	}
	return exported
}

func (l *Local) exportCondition(c health.Condition) admin.Condition {
	e := admin.NewCondition(c)
	if l.o.Store.IsShared() && !c.Shared {
		e.Replica = l.o.ReplicaName
	}
	return e
}
