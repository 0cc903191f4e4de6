package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay"
)

// ReloadResult lists the keys of changed settings. It never contains their values.
type ReloadResult struct {
	Applied     []string `json:"applied"`
	NeedRestart []string `json:"need_restart"`
	// Warning is set if the reload was applied but is missing from the relay log, did
	// not reach the other replicas, or raised the retention while items are queued.
	Warning string `json:"warning,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"`
	// EarlierExpiry is set if the reload raises the retention, unless the count fails.
	EarlierExpiry *EarlierExpiry `json:"earlier_expiry,omitempty"`
}

func (r *ReloadResult) addWarning(w string) {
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

// Reload calls Options.Reload and logs the outcome.
func (l *Local) Reload(ctx context.Context, a Action) (ReloadResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return ReloadResult{}, err
	}
	if l.o.Reload == nil {
		return ReloadResult{}, relay.ErrDetached
	}
	log := l.log.With("actor", a.Actor)
	retention := l.o.Relay.Limits().RetentionDays
	applied, needRestart, err := l.o.Reload()
	res := ReloadResult{Applied: append([]string{}, applied...), NeedRestart: append([]string{}, needRestart...)}

	// The entry is written last, so that a full disk cannot prevent revoking a token.
	entry := reloadLogEntry{logHeader: newLogHeader("config-reload", l.now(), a), OK: err == nil, Applied: applied, NeedRestart: needRestart}
	if err := l.appendLog(ctx, "config-reload", entry); err != nil {
		log.Error("cannot record the reload in the relay log", "err", err)
		res.Warning = fmt.Sprintf("the reload was not recorded in the relay log: %v", err)
	}
	if err != nil {
		log.Error("configuration not reloaded", "err", err)
		return ReloadResult{}, &kindError{ErrBadRequest, "configuration not reloaded: " + err.Error()}
	}
	res.addWarning(l.reloadWarning(ctx))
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
	if !slices.ContainsFunc(list, func(p Replica) bool { return p.Live && !p.Self }) {
		return ""
	}
	return fmt.Sprintf("only the replica %s was reloaded: reload or restart each of the others", l.o.ReplicaName)
}

// PlanReload implements [API].
func (l *Local) PlanReload(ctx context.Context, a Action) (ReloadResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return ReloadResult{}, err
	}
	if l.o.PlanReload == nil {
		return ReloadResult{}, relay.ErrDetached
	}
	applied, needRestart, err := l.o.PlanReload()
	var retention int64
	if err == nil && l.o.PlanRetention != nil {
		retention, err = l.o.PlanRetention()
	}
	if err != nil {
		return ReloadResult{}, &kindError{ErrBadRequest, "the configuration would not be reloaded: " + err.Error()}
	}
	res := ReloadResult{Applied: append([]string{}, applied...), NeedRestart: append([]string{}, needRestart...), DryRun: true}
	l.countEarlierExpiry(ctx, &res, l.o.Relay.Limits().RetentionDays, retention)
	return res, nil
}
