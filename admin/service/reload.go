package service

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func addReloadWarning(r *admin.ReloadResult, w string) {
	if w != "" {
		r.Warning = strings.TrimPrefix(r.Warning+"; "+w, "; ")
	}
}

// reloadLogEntry is the relay log entry of a reload. It omits the error of a failed one,
// which may quote the configuration: read-only tokens can read this log.
type reloadLogEntry struct {
	logHeader
	OK          bool     `json:"ok"`
	Applied     []string `json:"applied,omitempty"`
	NeedRestart []string `json:"need_restart,omitempty"`
}

// Reload calls Process.Reload and logs the outcome.
func (l *Local) Reload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.ReloadResult{}, err
	}
	if l.o.Process == nil {
		return admin.ReloadResult{}, relay.ErrDetached
	}
	log := l.log.With("actor", a.Actor)
	retention := l.o.Relay.Limits().RetentionDays
	applied, needRestart, err := l.o.Process.Reload(false)
	res := admin.ReloadResult{Applied: append([]string{}, applied...), NeedRestart: append([]string{}, needRestart...)}

	// The entry is written last, so that a full disk cannot prevent revoking a token.
	entry := reloadLogEntry{logHeader: newLogHeader("config-reload", l.now(), a), OK: err == nil, Applied: applied, NeedRestart: needRestart}
	if err := l.appendLog(ctx, "config-reload", entry); err != nil {
		log.Error("cannot record the reload in the relay log", "err", err)
		res.Warning = fmt.Sprintf("the reload was not recorded in the relay log: %v", err)
	}
	if err != nil {
		log.Error("configuration not reloaded", "err", err)
		return admin.ReloadResult{}, errkind.Errorf(errkind.ErrBadRequest, "configuration not reloaded: %v", err)
	}
	addReloadWarning(&res, l.reloadWarning(ctx))
	if w := l.countEarlierExpiry(ctx, &res, retention, l.o.Relay.Limits().RetentionDays); w != "" {
		log.Warn(w)
	}
	l.backups.PublishMonitors()
	l.monitor.Wake() // other replicas compare the new settings
	log.Info("configuration reloaded", "applied", res.Applied, "need_restart", res.NeedRestart)
	return res, nil
}

// reloadWarning returns a warning if a reload has left other replicas unchanged.
func (l *Local) reloadWarning(ctx context.Context) string {
	list, _ := l.Replicas(ctx) // the reload itself has succeeded
	if !slices.ContainsFunc(list, func(p admin.Replica) bool { return p.Live && !p.Self }) {
		return ""
	}
	return fmt.Sprintf("only the replica %s was reloaded: reload or restart each of the others", l.o.ReplicaName)
}

// PlanReload implements [admin.API].
func (l *Local) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.ReloadResult{}, err
	}
	if l.o.Process == nil {
		return admin.ReloadResult{}, relay.ErrDetached
	}
	applied, needRestart, err := l.o.Process.Reload(true)
	var retention int64
	if err == nil {
		retention, err = l.o.Process.PlanRetention()
	}
	if err != nil {
		return admin.ReloadResult{}, errkind.Errorf(errkind.ErrBadRequest, "the configuration would not be reloaded: %v", err)
	}
	res := admin.ReloadResult{Applied: append([]string{}, applied...), NeedRestart: append([]string{}, needRestart...), DryRun: true}
	l.countEarlierExpiry(ctx, &res, l.o.Relay.Limits().RetentionDays, retention)
	return res, nil
}
