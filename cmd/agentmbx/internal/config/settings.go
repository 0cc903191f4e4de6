// Package config reads settings from flags, the environment and a YAML file.
//
// Each setting is one row in table.go. The row drives its flag, parsing, validation,
// reload, "relay config show" and docs/reference/settings.md.
package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
)

// Settings is a relay's validated configuration. [Settings.Table] describes each
// field. Paths are absolute, and a setting without a default is zero until it is set.
type Settings struct {
	StoreDir        string
	Key             string // the private key's text, not yet parsed; "" uses relay.key
	Port            int
	Bind            string
	TLSCert, TLSKey string // both "" for plain HTTP
	TrustProxy      string // "" trusts no header
	PublicURL       string // without a trailing slash
	CheckPublicURL  bool
	InviteLinks     bool
	ForgetAfter     time.Duration // 0 for off
	AmbiguousAges   string        // a line for each age that is off because of its unit; see CheckAges
	LogFormat       string
	LogLevel        string
	HeartbeatURL    string // "" for none

	DatabaseURL       string // PostgreSQL; "" uses SQLite in StoreDir
	DatabaseDirectURL string // the same database without a connection pooler; may be ""

	BackupDir                     string
	BackupSchedule, DrillSchedule string // cron, or "off"
	BackupKeep, BackupKeepDaily   int
	KeepAllBackups                bool   // see AdoptRetention
	RecordedSchedule              string // the relay's Retention.Schedule, in a command
	BackupCompress                bool
	AgeRecipient                  string
	AgeIdentity, AgeIdentityFile  string
	MixedAgeKeys                  bool // AgeRecipient is derived, and leaves out the classic identities
	AllowUnencrypted              bool
	EncryptionProblem             string // why there is no AgeRecipient, although the settings ask for encryption
	WaitingMail                   string // "on", "off" or "auto"; see CopiesMail
	BackupURL                     string // "" keeps backups only in BackupDir
	S3                            offsite.Config
	Staging                       bool   // see IsRehearsal
	RestoreFrom                   string // see RestoreSource
	RestoreForce                  int    // 0 for off
	RekeyFrom                     string // a fingerprint
	RestoreIfEmpty                bool
	RequireStore                  bool

	// File is the contents of the configuration file that was read, if any.
	File     string
	onVolume string // see Reader.settingsOnVolume

	retentionFrom retentionOrigins
	misspelt      []misspelling

	SecretFiles *SecretFiles // see Current

	Accounts AccountSettings
	Admin    AdminSettings
	Platform PlatformSettings
	Metrics  MetricsSettings
	Alerts   AlertSettings
	Evidence RelayEvidence
	Memory   MemorySettings
	Limits   relay.Limits
}

// Scheme returns the protocol of the relay's own port, http or https.
func (s Settings) Scheme() string {
	if s.TLSCert != "" {
		return "https"
	}
	return "http"
}

// AdminSettings configures the admin API over TCP.
type AdminSettings struct {
	Listen               string // "" is off
	Token, ReadOnlyToken api.TokenHash
	TLSCert, TLSKey      string
	TrustProxy           string // "" if clients connect directly
}

// UnusedVariables returns the variables that are set but have no effect without Listen.
func (a AdminSettings) UnusedVariables() (names []string) {
	a.Listen = ""
	for _, st := range (&Settings{Admin: a}).Table() {
		if strings.HasPrefix(st.Key, "admin.") && !st.value.isZero() {
			names = append(names, st.Env[0])
		}
	}
	return names
}

// MetricsSettings configures GET /metrics.
type MetricsSettings struct {
	Serve string
	Token api.TokenHash
}

// Values of MetricsSettings.Serve.
const (
	metricsToken = "token"
	MetricsOpen  = "open"
	metricsAdmin = "admin"
	MetricsOff   = "off"
)

// MayUseMailPort reports whether a token would give access to the metrics on the relay's own port.
func (m MetricsSettings) MayUseMailPort() bool {
	return m.Serve == metricsToken || m.Serve == MetricsOpen
}

// HasToken reports whether a metrics token is set.
func (m MetricsSettings) HasToken() bool { return m.Token != api.TokenHash{} }

// OnMailPort reports whether the relay's own port serves the metrics.
func (m MetricsSettings) OnMailPort() bool {
	if m.Serve == metricsToken {
		return m.HasToken()
	}
	return m.Serve == MetricsOpen
}

// RelayEvidence configures the evidence that a relay records about itself.
type RelayEvidence struct {
	On         bool
	Sink       string
	Keep       time.Duration // 0 keeps events forever
	ClickHouse string
}

// Reload returns s with the reloadable settings of next. It also returns the names of
// the changed settings that it applied, and of those that need a restart.
func (s Settings) Reload(next Settings) (merged Settings, applied, needRestart []string) {
	s = s.Current() // rotated credentials are already in use
	nextTable := next.Table()
	for i, st := range s.Table() {
		other := nextTable[i].value
		if st.value.equal(other) {
			continue
		}
		if st.reloadable {
			st.value.assign(other)
			applied = append(applied, st.name())
		} else {
			needRestart = append(needRestart, st.name())
		}
	}
	s.Alerts.text, s.Alerts.from = next.Alerts.text, next.Alerts.from
	s.retentionFrom.Keep, s.retentionFrom.KeepDaily = next.retentionFrom.Keep, next.retentionFrom.KeepDaily
	s.File, s.Memory = next.File, next.Memory
	s.EncryptionProblem, s.AmbiguousAges = s.reloadEncryptionProblem(next), next.AmbiguousAges
	return s, applied, needRestart
}

// Agreed returns the settings that all replicas must agree on, by variable.
func (s Settings) Agreed() map[string]string {
	values := map[string]string{}
	for _, st := range s.Table() {
		if st.agreed {
			values[st.Env[0]] = st.value.String()
		}
	}
	return values
}

// Adopt takes the limits, schedules and number of backups that have their defaults from a
// replica's [Settings.Agreed]. It never keeps fewer backups, because the operator may have
// given the default on purpose.
func (s *Settings) Adopt(agreed map[string]string) error {
	keep := s.BackupKeep
	for _, st := range s.Table() {
		if text := agreed[st.Env[0]]; text != "" && st.agreed && st.reloadable && st.value.String() == st.def {
			if err := st.value.set(text); err != nil {
				return fmt.Errorf("the replicas' %s: %w; use their version of agentmbx", st.Env[0], err)
			}
		}
	}
	s.BackupKeep = max(s.BackupKeep, keep)
	return nil
}
