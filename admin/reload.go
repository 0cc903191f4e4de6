package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Reloader is implemented by a Service that can reload the relay's configuration.
type Reloader interface {
	// Reload reads the configuration again and applies it. If the configuration is
	// invalid, it changes nothing and returns ErrBadRequest.
	Reload(ctx context.Context, a Action) (ReloadResult, error)
}

// ReloadResult lists the keys of changed settings. It never contains their values.
type ReloadResult struct {
	Applied     []string `json:"applied"`
	NeedRestart []string `json:"need_restart"`
	// Warning is set if the reload was applied but is missing from the relay log, or did
	// not reach the other replicas.
	Warning string `json:"warning,omitempty"`
}

// reloadLine is the relay log entry of a reload. It omits the error of a failed one,
// which may quote the configuration: read-only tokens can read this log.
type reloadLine struct {
	V    int    `json:"v"`
	Type string `json:"type"`
	At   string `json:"at"`
	Action
	OK          bool     `json:"ok"`
	Applied     []string `json:"applied,omitempty"`
	NeedRestart []string `json:"need_restart,omitempty"`
}

// Reload calls Options.Reload and logs the outcome.
func (l *Local) Reload(ctx context.Context, a Action) (ReloadResult, error) {
	if err := a.check(); err != nil {
		return ReloadResult{}, err
	}
	if l.o.Reload == nil {
		return ReloadResult{}, relay.ErrDetached
	}
	log := l.o.Backups.Log.With("actor", a.Actor)
	applied, needRestart, err := l.o.Reload()
	res := ReloadResult{Applied: append([]string{}, applied...), NeedRestart: append([]string{}, needRestart...)}

	// The entry is written last, so that a full disk cannot prevent revoking a token.
	line := reloadLine{V: 1, Type: "relay-config-reload", At: wire.FormatTime(l.now()), Action: a, OK: err == nil, Applied: applied, NeedRestart: needRestart}
	if err := l.log(ctx, "config-reload", line); err != nil {
		log.Error("cannot record the reload in the relay log", "err", err)
		res.Warning = fmt.Sprintf("the reload was not recorded in the relay log: %v", err)
	}
	if err != nil {
		log.Error("configuration not reloaded", "err", err)
		return ReloadResult{}, &kindError{ErrBadRequest, "configuration not reloaded: " + err.Error()}
	}
	if w := l.reloadWarning(ctx); w != "" {
		res.Warning = strings.TrimPrefix(res.Warning+"; "+w, "; ")
	}
	log.Info("configuration reloaded", "applied", res.Applied, "need_restart", res.NeedRestart)
	return res, nil
}

// backupPolicy holds the backup options that can change while the relay runs. It is
// replaced, never modified.
type backupPolicy struct {
	backup, drill schedule
	keep          int
}

// schedule is a job's schedule, "" for none, and the time it took effect.
type schedule struct {
	spec  string
	since time.Time
}

func (s schedule) changedTo(spec string, now time.Time) schedule {
	if spec == s.spec {
		return s
	}
	return schedule{spec, now}
}

// SetBackupPolicy replaces both schedules ("" for none) and the number of backups that
// the next prune keeps. On error it changes nothing. Calls must not overlap.
func (l *Local) SetBackupPolicy(backupSchedule, drillSchedule string, keep int) error {
	if err := l.jobs.SetSchedules(map[string]string{JobBackup: backupSchedule, JobDrill: drillSchedule}); err != nil {
		return err
	}
	old, now := l.policy.Load(), l.o.Now()
	l.policy.Store(&backupPolicy{old.backup.changedTo(backupSchedule, now), old.drill.changedTo(drillSchedule, now), keep})
	return nil
}

// SetConfigFile replaces the configuration file that is kept with encrypted backups.
func (l *Local) SetConfigFile(file []byte) {
	l.config.Store(&file)
	l.offsite.requestAudit()
}

// backupFolder returns a copy of Options.Backups with the current policy.
func (l *Local) backupFolder() *backup.Folder {
	f := *l.o.Backups
	f.Keep = l.policy.Load().keep
	if file := l.config.Load(); file != nil {
		f.Config = *file
	}
	return &f
}
