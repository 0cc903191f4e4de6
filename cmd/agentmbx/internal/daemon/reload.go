package daemon

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// Reload implements [service.Process]. Every step that can fail comes
// before the first change.
func (lr *liveRelay) Reload(dryRun bool) (applied, needRestart []string, err error) {
	lr.reloading.Lock()
	defer lr.reloading.Unlock()
	reader := lr.reader
	if dryRun { // a reader remembers the files that it has found
		reader = new(*reader)
	}
	lr.describeSettings() // before the read replaces the sources
	next, err := readSettings(reader)
	if err != nil {
		return nil, nil, err
	}
	if err := next.CheckNewAges(lr.currentSettings()); err != nil {
		return nil, nil, reader.AddSources(err)
	}
	s, applied, needRestart := lr.currentSettings().Reload(next)
	// Channels are always rebuilt, because the files with their secrets may have changed.
	alerts, err := s.Alerts.Delivery()
	if err != nil {
		return nil, nil, err
	}
	if reader.AuthorityIsSet() && next.Accounts.Authority == s.Accounts.Authority && lr.relay.AuthorityState().Configured.Name == "" {
		needRestart = append(needRestart, "authority") // it has the same value, but is now explicit
	}
	if dryRun {
		return applied, needRestart, nil
	}
	if err := lr.admin.SetBackupPolicy(adminSchedule(s.BackupSchedule), adminSchedule(s.DrillSchedule), s.BackupKeep, s.BackupKeepDaily); err != nil {
		return nil, nil, err
	}
	for _, warning := range reader.Warnings(next) {
		lr.log.Warn(warning)
	}
	lr.admin.SetConfigFile([]byte(s.File))
	lr.output.applySettings(s)
	lr.relay.SetLimits(s.Limits)
	lr.relay.SetForgetAfter(s.ForgetAfter)
	lr.relay.SetMemory(lr.applyMemory(s.Memory))
	lr.adminServer.setTokens(s.Admin)
	lr.hooks.applySettings(next)
	lr.current.Store(&s)
	lr.applyMonitors(context.Background(), s, alerts)
	lr.describeReload(needRestart)
	lr.recordRetention(context.Background())
	return applied, needRestart, nil
}

// PlanRetention implements [service.Process].
func (lr *liveRelay) PlanRetention() (days int64, err error) {
	lr.reloading.Lock()
	defer lr.reloading.Unlock()
	next, err := readSettings(new(*lr.reader))
	return next.Limits.RetentionDays, err
}

// reloadOnHangup reloads the configuration after each SIGHUP until ctx ends.
func (lr *liveRelay) reloadOnHangup(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-lr.hangups:
			lr.handleHangup(ctx)
		}
	}
}

func (lr *liveRelay) handleHangup(ctx context.Context) {
	_, _ = lr.admin.Reload(ctx, admin.Action{Actor: "signal:SIGHUP"}) // Reload logs the outcome
}
