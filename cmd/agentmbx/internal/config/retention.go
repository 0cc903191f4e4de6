package config

import (
	"cmp"
	"path/filepath"
)

// Retention holds the settings that decide which backups are removed. A relay stores it for
// the commands that open its store without its environment or its settings file.
type Retention struct {
	Keep       int              `json:"keep"` // 0 if no relay has stored it
	KeepDaily  int              `json:"keep_daily,omitempty"`
	Schedule   string           `json:"schedule,omitempty"` // set with KeepDaily, whose days are in its time zone
	AppendOnly bool             `json:"append_only,omitempty"`
	From       retentionOrigins `json:"from"`
}

type retentionOrigins struct {
	Keep       origin `json:"keep,omitempty"`
	KeepDaily  origin `json:"keep_daily,omitempty"`
	AppendOnly origin `json:"append_only,omitempty"`
}

// origin is where a setting was given: fromProcess or a file's path. It is "" for a default.
type origin string

const fromProcess origin = "process" // a variable or a flag

func (r *Reader) originOf(key string) origin {
	from := r.sources[key]
	switch from.kind {
	case "env", "flag":
		return fromProcess
	case "file":
		path, _ := filepath.Abs(from.file) // fails only without a working directory
		return origin(cmp.Or(path, from.file))
	}
	return ""
}

// supersedes reports whether a command's value from o replaces the relay's value. A file
// does not if the relay has the setting from elsewhere, which may override that file.
func (o origin) supersedes(relay origin) bool {
	if o == "" {
		return false
	}
	return o == fromProcess || o == relay || relay == ""
}

// Retention returns the retention settings of s.
func (s Settings) Retention() Retention {
	r := Retention{Keep: s.BackupKeep, KeepDaily: s.BackupKeepDaily, AppendOnly: s.S3.AppendOnly, From: s.retentionFrom}
	if r.KeepDaily > 0 {
		r.Schedule = s.BackupSchedule
	}
	return r
}

// AdoptRetention makes a command keep every backup that the relay would keep, unless the
// operator has given it another value.
func (s *Settings) AdoptRetention(relay Retention) {
	if !s.retentionFrom.Keep.supersedes(relay.From.Keep) {
		s.BackupKeep = max(s.BackupKeep, relay.Keep)
		s.KeepAllBackups = relay.Keep == 0
	}
	if !s.retentionFrom.KeepDaily.supersedes(relay.From.KeepDaily) {
		s.BackupKeepDaily = max(s.BackupKeepDaily, relay.KeepDaily)
	}
	s.RecordedSchedule = relay.Schedule
	if relay.AppendOnly && !s.retentionFrom.AppendOnly.supersedes(relay.From.AppendOnly) {
		s.S3.AppendOnly = true
	}
}
