package host

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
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

// Doctor looks at a home and says how it is, also at one that can't be opened.
// It reads what is stored there and calls nobody: of the relay it tells how the
// last pass went. It changes nothing.
func Doctor(ctx context.Context, o Options) Diagnosis {
	return newChecker(o).run(ctx)
}

// checker collects the checks of one home.
type checker struct {
	opts     Options
	now      time.Time
	free     func(dir string) (int64, error) // bytes
	writable func(path string) error

	config        Config
	keys          *keyring
	daemonRunning bool // a daemon
	lockUnknown   bool // whether one runs can't be told

	badAccount bool // the sign-in or the cloud key can't be used
	checks     []Check
}

func newChecker(o Options) *checker {
	return &checker{opts: o, now: o.nowFunc()(), free: safefile.Free, writable: writeAccess}
}

func (e *checker) run(ctx context.Context) Diagnosis {
	if e.checkHome() {
		e.checkConfig()
		e.checkKeys()
		e.checkAccount()
		e.checkDisk()
		e.checkLock()
		e.checkDatabase(ctx)
	}
	d := Diagnosis{Home: e.opts.Home, Host: e.config.Host, Checks: e.checks, Healthy: true}
	if e.keys != nil {
		d.Fingerprint, d.Key = e.keys.key.Public().Fingerprint(), e.keys.key.Public().String()
	}
	for _, c := range d.Checks {
		d.Healthy = d.Healthy && c.Level != LevelFail
	}
	return d
}

// checkContents looks at what is stored.
func (e *checker) checkContents(t *tx) error {
	for _, check := range []func(*tx) error{
		e.checkClock, e.checkDaemon, e.checkRelay, e.checkSession, e.checkRelayedMail, e.checkQuarantine,
		e.checkRotations, e.checkPeers, e.checkTokens, e.checkOutbox, e.checkReceipts, e.checkStuck,
	} {
		if err := check(t); err != nil {
			return err
		}
	}
	return nil
}

func (e *checker) ok(name, text string)        { e.add(LevelOK, name, text, "") }
func (e *checker) info(name, text, fix string) { e.add(LevelInfo, name, text, fix) }
func (e *checker) warn(name, text, fix string) { e.add(LevelWarn, name, text, fix) }
func (e *checker) fail(name, text, fix string) { e.add(LevelFail, name, text, fix) }

func (e *checker) add(level Level, name, text, fix string) {
	e.checks = append(e.checks, Check{level, name, display.Line(text), display.Line(fix)})
}

// failWithError adds the check of an error. Ours say what is wrong, then what to do.
func (e *checker) failWithError(name string, err error, otherwise string) {
	text, fix, ok := strings.Cut(oneLine(err), ": ")
	if !ok {
		fix = otherwise
	}
	e.fail(name, text, fix)
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// String is the diagnosis for people: a line a check, its fix below it, and the
// sum at the end.
func (d Diagnosis) String() string {
	width := 0
	for _, c := range d.Checks {
		width = max(width, len(c.Name))
	}
	var b strings.Builder
	var fails, warns int64
	for _, c := range d.Checks {
		switch c.Level {
		case LevelFail:
			fails++
		case LevelWarn:
			warns++
		}
		fmt.Fprintf(&b, "%-4s  %-*s  %s\n", c.Level, width, c.Name, c.Text)
		if c.Fix != "" {
			fmt.Fprintf(&b, "      %*s  fix: %s\n", width, "", c.Fix)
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

// at is a stored time.
func (e *checker) at(ms int64) time.Time { return time.UnixMilli(ms) }

// timeAgo says how long something is past.
func (e *checker) timeAgo(ms int64) string {
	switch d := e.now.Sub(e.at(ms)); {
	case d < -time.Minute:
		return display.Approx(-d) + " in the future"
	case d < 2*time.Second:
		return "just now"
	default:
		return display.Approx(d) + " ago"
	}
}

// forDuration says for how long something has been so.
func (e *checker) forDuration(ms int64) string {
	return "for " + display.Approx(max(0, e.now.Sub(e.at(ms))))
}

// few joins names, the first ones of many.
func few(names []string) string {
	const limit = 5
	if len(names) > limit {
		return strings.Join(names[:limit], ", ") + fmt.Sprintf(" and %d more", len(names)-limit)
	}
	return strings.Join(names, ", ")
}
