// Package doctor checks a host's home and explains what is wrong with it. It reads only
// what is stored there, contacts nothing and changes nothing.
package doctor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// Level is how much a check matters.
type Level string

// The levels, from good to bad. A warning asks for a person sooner or later; a
// failure is mail that does not flow, or a home that can't be used.
const (
	LevelOK   Level = "ok"
	LevelInfo Level = "info"
	LevelWarn Level = "warn"
	LevelFail Level = "fail"
)

// Check is one thing that Doctor looked at. What is a warning or a failure has a fix.
type Check struct {
	Level Level  `json:"level"`
	Name  string `json:"name"`
	Text  string `json:"text"`
	Fix   string `json:"fix,omitempty"`
}

// Diagnosis is what Doctor found. Host and Fingerprint are empty when the home
// does not say them.
type Diagnosis struct {
	Home        string  `json:"home"`
	Host        string  `json:"host"`
	Fingerprint string  `json:"fingerprint"`
	Key         string  `json:"host_pubkey,omitempty"`
	Healthy     bool    `json:"healthy"` // no check failed
	Checks      []Check `json:"checks"`
}

// Options names the home to check and the settings that its daemon would use.
type Options struct {
	Home                    string
	RelayURL                string // overrides the configured relay
	TokenCommand, TokenFile string
	Now                     time.Time

	// Tests replace these. Nil means the operating system's.
	FreeBytes func(dir string) (int64, error)
	Writable  func(path string) error
}

// checker collects the checks of one home.
type checker struct {
	opts Options
	now  time.Time

	config        hostdir.Config
	keys          *hostdir.Keyring // nil if they cannot be read
	schemaVersion int              // of host.db, which the doctor does not migrate
	daemonRunning bool
	lockUnknown   bool // the daemon's lock cannot be read
	badAccount    bool // the login or the cloud key is unusable
	checks        []Check
}

// Run checks a home, even one that cannot be opened.
func Run(ctx context.Context, o Options) Diagnosis {
	if o.FreeBytes == nil {
		o.FreeBytes = safefile.Free
	}
	if o.Writable == nil {
		o.Writable = writeAccess
	}
	c := &checker{opts: o, now: o.Now}
	if c.checkHome() {
		c.checkConfig()
		c.checkKeys()
		c.checkAccount()
		c.checkDisk()
		c.checkLock()
		c.checkDatabase(ctx)
	}
	d := Diagnosis{Home: c.opts.Home, Host: c.config.Host, Checks: c.checks, Healthy: true}
	if c.keys != nil {
		d.Fingerprint, d.Key = c.keys.Key.Public().Fingerprint(), c.keys.Key.Public().String()
	}
	for _, check := range d.Checks {
		d.Healthy = d.Healthy && check.Level != LevelFail
	}
	return d
}

func (c *checker) relayURL() string { return c.config.RelayURL(c.opts.RelayURL) }

// checkContents looks at what is stored.
func (c *checker) checkContents(t *hostdb.Tx) error {
	for _, check := range []func(*hostdb.Tx) error{
		c.checkClock, c.checkDaemon, c.checkRelay, c.checkSession, c.checkRelayedMail, c.checkQuarantine,
		c.checkRotations, c.checkPeers, c.checkTokens, c.checkOutbox, c.checkReceipts, c.checkStuck,
	} {
		if err := check(t); err != nil {
			return err
		}
	}
	return nil
}

func (c *checker) ok(name, text string)        { c.add(LevelOK, name, text, "") }
func (c *checker) info(name, text, fix string) { c.add(LevelInfo, name, text, fix) }
func (c *checker) warn(name, text, fix string) { c.add(LevelWarn, name, text, fix) }
func (c *checker) fail(name, text, fix string) { c.add(LevelFail, name, text, fix) }

func (c *checker) add(level Level, name, text, fix string) {
	c.checks = append(c.checks, Check{level, name, display.Line(text), display.Line(fix)})
}

// failWithError adds the check of an error. Ours say what is wrong, then what to do.
func (c *checker) failWithError(name string, err error, otherwise string) {
	text, fix, ok := strings.Cut(oneLine(err), ": ")
	if !ok {
		fix = otherwise
	}
	c.fail(name, text, fix)
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// String is the diagnosis for people: a line a check, its fix below it, and the
// sum at the end.
func (d Diagnosis) String() string {
	width := 0
	for _, check := range d.Checks {
		width = max(width, len(check.Name))
	}
	var b strings.Builder
	var fails, warns int64
	for _, check := range d.Checks {
		switch check.Level {
		case LevelFail:
			fails++
		case LevelWarn:
			warns++
		}
		fmt.Fprintf(&b, "%-4s  %-*s  %s\n", check.Level, width, check.Name, check.Text)
		if check.Fix != "" {
			fmt.Fprintf(&b, "      %*s  fix: %s\n", width, "", check.Fix)
		}
	}
	switch {
	case fails > 0:
		fmt.Fprintf(&b, "\n%s, %s\n", display.Plural(fails, "failure"), display.Plural(warns, "warning"))
	case warns > 0:
		fmt.Fprintf(&b, "\nhealthy, %s\n", display.Plural(warns, "warning"))
	default:
		b.WriteString("\nhealthy\n")
	}
	return b.String()
}

// timeAgo says how long something is past.
func (c *checker) timeAgo(ms int64) string {
	switch d := c.now.Sub(time.UnixMilli(ms)); {
	case d < -time.Minute:
		return display.Approx(-d) + " in the future"
	case d < 2*time.Second:
		return "just now"
	default:
		return display.Approx(d) + " ago"
	}
}

// forDuration says for how long something has been so.
func (c *checker) forDuration(ms int64) string {
	return "for " + display.Approx(max(0, c.now.Sub(time.UnixMilli(ms))))
}

// JoinNames joins names, the first ones of many.
func JoinNames(names []string) string {
	const limit = 5
	if len(names) > limit {
		return strings.Join(names[:limit], ", ") + fmt.Sprintf(" and %d more", len(names)-limit)
	}
	return strings.Join(names, ", ")
}
