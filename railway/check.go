package railway

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Level is the severity of a finding.
type Level string

// After a failure, a deploy does not start or loses data. A warning needs attention.
const (
	LevelOK   Level = "ok"
	LevelWarn Level = "warn"
	LevelFail Level = "fail"
)

// Finding is the result of one check. Warnings and failures have a Fix.
type Finding struct {
	Level Level  `json:"level"`
	Name  string `json:"name"`
	Text  string `json:"text"`
	Fix   string `json:"fix,omitempty"`
}

// Facts are the input of Check. A zero value means unknown or false.
type Facts struct {
	Now      time.Time
	On       bool // the process runs on Railway
	Platform Platform
	Settings SettingsFacts
	Volume   Folder // set if Platform.Volume is
	Store    StoreFacts
	Key      KeyFacts
	Lock     LockFacts
	Relay    RelayFacts
	Ready    ReadyFacts
	Backup   AgeFacts
	Drill    AgeFacts // known only if the relay is running
	// ReplacedNote is appended to advice about free space; see backup.ReplacedNote.
	ReplacedNote string
}

// SettingsFacts are the relay's effective settings.
type SettingsFacts struct {
	StoreDir, BackupDir string
	Database            bool // the store is PostgreSQL, and needs no volume
	Bind                string
	Port                int
	TrustProxy          string
	PublicURL           string
	LogFormat           string
	Hosted              bool // hosts enrol with account tokens
	HasAuthority        bool // MBX_RELAY_AUTHORITY is set
	Init                bool
	RestoreFrom         string
	BackupURL           string
	RestoreIfEmpty      bool
	Recovery            []string // why the relay could not recover from a lost volume by itself
	SMTPChannels        []string // names of the alert channels that send email
	NoAlerts            bool     // there is no alert channel
	NoHeartbeat         bool
	PublicMetrics       bool     // the relay's port serves metrics without a token
	AdminListen         string   // "" if the admin API has no port
	AdminTrustProxy     string   // "" unless the admin API is behind a proxy
	AdminTLS            bool     // the admin API has its own certificate
	Faults              []string // invalid settings, one line each; the fields above then hold defaults
}

// StoreFacts describe where the store is, and whether a relay can open it.
type StoreFacts struct {
	Inside    bool  // the store's folder is in the volume
	InsideErr error // why that is unknown
	Folder    Folder
	Exists    bool
	ExistsErr error              // why that is unknown
	CutOff    bool               // a restore or import was interrupted
	Closed    []InaccessibleFile // files that the relay's user cannot open
	Fault     error              // why this version cannot open the store

	Backups       bool  // the backup folder is in the volume
	BackupsErr    error // why that is unknown
	BackupsClosed []InaccessibleFile
}

// isUnreadable reports whether the store's folder is inaccessible, so that its contents are
// unknown.
func (s StoreFacts) isUnreadable() bool {
	return s.ExistsErr != nil || errors.Is(s.InsideErr, fs.ErrPermission)
}

// KeyFacts describe the relay's key by its fingerprints.
type KeyFacts struct {
	Env     string // of MBX_RELAY_KEY; "" if it is unset or invalid
	EnvBad  bool   // MBX_RELAY_KEY is invalid
	File    string // fingerprint of relay.key
	FileBad error  // why an existing relay.key is unusable
	Store   string // of the store's key; "" if unknown
}

// LockFacts describe the holder of the store's lock.
type LockFacts struct {
	Held       bool
	Holder     string // description of the holder
	Deployment string // the holder's deployment ID
	Err        error
}

// RelayFacts are the status that a running relay reports.
type RelayFacts struct {
	Running  bool
	Err      error
	Version  string
	Problems []string
	Replicas int  // live ones, on PostgreSQL
	IsOpen   bool // any host may enrol

	PublicURLUnreached string // why the public URL has never reached the relay

	Calls, Cloudflare int64 // all host requests, and those with Cloudflare's header
}

// ReadyFacts describe the response of /readyz.
type ReadyFacts struct {
	Status   int // 0 if there was no response
	Problems []string
	Err      error
}

// AgeFacts describe the last successful backup or drill.
type AgeFacts struct {
	Known  bool
	Off    bool // none is scheduled
	Last   time.Time
	Failed string // the error of the last attempt, if it failed
}

// Check returns the findings for f. Outside Railway it returns a single failure.
func Check(f Facts) []Finding {
	c := &checker{Facts: f}
	if !f.On {
		c.fail("platform", fmt.Sprintf("this is not Railway: none of %s, %s and %s is set", EnvEnvironment, EnvService, EnvVolume),
			"register a key with railway ssh keys add, then run railway ssh -- agentmbx railway check; outside Railway, use agentmbx relay status")
		return c.findings
	}
	c.ok("platform", c.describeDeployment())
	for _, fault := range f.Platform.Faults {
		if fault.Name != EnvVolume { // checkVolume reports that one
			c.warn("variables", fault.Error()+", so it is ignored", "correct the variable or unset it")
		}
	}
	for _, fault := range f.Settings.Faults {
		c.fail("settings", fault, "correct the setting or unset it; the relay cannot start until you do")
	}
	store := []func(){c.checkVolume, c.checkFreeSpace, c.checkStoreDir, c.checkStore, c.checkKey, c.checkBackupDir}
	deployment := []func(){c.checkOverlap, c.checkHealthTimeout, c.reportReplica, c.checkRunUID, c.checkDockerfile, c.checkLock}
	if f.Settings.Database {
		store = []func(){c.checkNoVolume, c.checkDatabase, c.checkDatabaseKey, c.checkDatabaseBackups}
		deployment = []func(){c.checkHealthTimeout, c.checkReplicaCount, c.checkDockerfile}
	}
	service := []func(){c.checkBackupAge, c.checkDrillAge, c.checkPort, c.checkBind, c.checkPublicURL, c.checkEnrolment, c.checkTrustProxy, c.checkAdminDomain, c.checkLogFormat, c.checkMonitoring, c.checkSMTP, c.checkDraining}
	for _, check := range slices.Concat(store, service, deployment, []func(){c.checkRelay, c.checkReady}) {
		check()
	}
	return c.findings
}

func (c *checker) describeDeployment() string {
	p := c.Platform
	var parts []string
	for _, part := range []struct{ what, name string }{
		{"service ", p.Service}, {"environment ", p.Environment}, {"deployment ", p.Deployment},
	} {
		if part.name != "" {
			parts = append(parts, part.what+part.name)
		}
	}
	if len(parts) == 0 {
		return "Railway"
	}
	return "Railway, " + strings.Join(parts, ", ")
}

// checker collects the findings.
type checker struct {
	Facts
	findings []Finding
}

func (c *checker) ok(name, text string)        { c.addFinding(LevelOK, name, text, "") }
func (c *checker) warn(name, text, fix string) { c.addFinding(LevelWarn, name, text, fix) }
func (c *checker) fail(name, text, fix string) { c.addFinding(LevelFail, name, text, fix) }

func (c *checker) addFinding(level Level, name, text, fix string) {
	c.findings = append(c.findings, Finding{level, name, oneLine(text), oneLine(fix)})
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// Report is the outcome of a check. Result is a random ID that proves the check ran:
// railway ssh can exit 0 without running the command.
type Report struct {
	Result  string    `json:"result"`
	At      time.Time `json:"at"`
	Healthy bool      `json:"healthy"` // no check failed
	Checks  []Finding `json:"checks"`
}

// NewReport returns a report of the findings.
func NewReport(result string, at time.Time, list []Finding) Report {
	failed := slices.ContainsFunc(list, func(f Finding) bool { return f.Level == LevelFail })
	return Report{Result: result, At: at.UTC().Truncate(time.Second), Healthy: !failed, Checks: list}
}

// String formats one line per finding, each fix below its finding, and a summary.
func (r Report) String() string {
	width := 0
	for _, f := range r.Checks {
		width = max(width, len(f.Name))
	}
	var b strings.Builder
	count := map[Level]int{}
	for _, f := range r.Checks {
		count[f.Level]++
		fmt.Fprintf(&b, "%-4s  %-*s  %s\n", f.Level, width, f.Name, f.Text)
		if f.Fix != "" {
			fmt.Fprintf(&b, "      %*s  fix: %s\n", width, "", f.Fix)
		}
	}
	sum := "healthy"
	if n := count[LevelFail]; n > 0 {
		sum = display.Plural(n, "failure")
	}
	if n := count[LevelWarn]; n > 0 {
		sum += ", " + display.Plural(n, "warning")
	}
	fmt.Fprintf(&b, "\nrailway check: %s (result %s)\n", sum, r.Result)
	return b.String()
}
