package daemon

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// reload implements admin.Options.Reload and PlanReload. Every step that can fail comes
// before the first change.
func (x *liveRelay) reload(dryRun bool) (applied, needRestart []string, err error) {
	x.reloading.Lock()
	defer x.reloading.Unlock()
	reader := x.reader
	if dryRun { // a reader remembers the files that it has found
		reader = new(*reader)
	}
	next, err := readSettings(reader)
	if err != nil {
		return nil, nil, err
	}
	s, applied, needRestart := x.currentSettings().Reload(next)
	// Channels are always rebuilt, because the files with their secrets may have changed.
	alerts, err := s.Alerts.Delivery()
	if err != nil {
		return nil, nil, err
	}
	if reader.AuthorityIsSet() && next.Accounts.Authority == s.Accounts.Authority && x.relay.AuthorityState().Configured.Name == "" {
		needRestart = append(needRestart, "authority") // it has the same value, but is now explicit
	}
	if dryRun {
		return applied, needRestart, nil
	}
	if err := x.admin.SetBackupPolicy(adminSchedule(s.BackupSchedule), adminSchedule(s.DrillSchedule), s.BackupKeep); err != nil {
		return nil, nil, err
	}
	x.admin.SetConfigFile([]byte(s.File))
	x.output.applySettings(s)
	x.relay.SetLimits(s.Limits)
	x.relay.SetMemory(x.applyMemory(s.Memory))
	x.dispatcher.SetSettings(alerts)
	x.adminServer.setTokens(s.Admin)
	x.hooks.applySettings(next)
	x.current.Store(&s)
	return applied, needRestart, nil
}

// reloadOnHangup reloads the configuration after each SIGHUP until ctx ends.
func (x *liveRelay) reloadOnHangup(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-x.hangups:
			x.handleHangup(ctx)
		}
	}
}

func (x *liveRelay) handleHangup(ctx context.Context) {
	_, _ = x.admin.Reload(ctx, admin.Action{Actor: "signal:SIGHUP"}) // Reload logs the outcome
}
