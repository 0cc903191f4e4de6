// Package doctor checks a host's home and explains what is wrong with it. It changes
// nothing, and contacts the relay only if Options.Client is set.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The levels of a check, from good to bad.
const (
	LevelOK   = "ok"
	LevelInfo = "info"
	LevelWarn = "warn"
	LevelFail = "fail"
)

// Check is the result of one check. A warning or a failure has a fix.
type Check struct{ Level, Name, Text, Fix string }

// Result is the result of Run. Host and Key are zero if they cannot be read.
type Result struct {
	Host   string
	Key    wire.PublicKey
	Checks []Check
}

// Options names the home to check and the settings that its daemon would use.
type Options struct {
	Home                    string
	Version                 string // of this program; "" if unknown
	RelayURL                string // overrides the configured relay
	TokenCommand, TokenFile string
	Now                     time.Time
	Client                  *client.Options // if set, the relay may be contacted

	WorkerLocks func() ([]WorkerLock, error) // if nil, workers are not checked

	// Tests replace these functions. If they are nil, Run asks the operating system.
	FreeBytes func(dir string) (int64, error)
	Writable  func(path string) error
}

// checker collects the checks of one home.
type checker struct {
	opts Options
	now  time.Time

	config        hostdir.Config
	keys          *hostdir.Keyring // nil if they cannot be read
	schemaVersion int              // host.db's version, since the doctor does not migrate it
	daemonRunning bool
	daemon        *hostdir.Daemon // nil unless the daemon describes itself
	lockUnknown   bool            // the daemon's lock cannot be read
	badAccount    bool            // the login or the cloud key is unusable
	revoked       []string        // the IDs of the revoked peers
	checks        []Check
}

func newChecker(o Options) *checker {
	if o.FreeBytes == nil {
		o.FreeBytes = safefile.Free
	}
	if o.Writable == nil {
		o.Writable = writeAccess
	}
	return &checker{opts: o, now: o.Now}
}

// Run checks a home, even one that cannot be opened.
func Run(ctx context.Context, o Options) Result {
	c := newChecker(o)
	if c.checkHome() {
		c.checkConfig()
		c.checkKeys()
		c.checkAccount()
		c.checkDisk()
		c.checkLock()
		c.checkDatabase(ctx)
	}
	result := Result{Host: c.config.Host, Checks: c.checks}
	if c.keys != nil {
		result.Key = c.keys.Key.Public()
	}
	return result
}

func (c *checker) relayURL() string { return c.config.RelayURL(c.opts.RelayURL) }

func (c *checker) checkContents(ctx context.Context, t *hostdb.Tx) error {
	checkRevoked := func(t *hostdb.Tx) error { return c.checkRevoked(ctx, t) }
	checkRelay := func(t *hostdb.Tx) error { return c.checkRelay(ctx, t) }
	checkJobLinks := func(t *hostdb.Tx) error { return c.checkJobLinks(ctx, t) }
	for _, check := range []func(*hostdb.Tx) error{
		c.checkClock, c.checkDaemon, c.checkIdentity, checkRelay, c.checkSession, c.checkClone, c.checkRelayedMail, c.checkQuarantine,
		c.checkRotations, checkRevoked, c.checkPeers, c.checkPeerRecords, c.checkGroups, c.checkTokens, checkJobLinks,
		c.checkMailboxes, c.checkOutbox, c.checkReceipts, c.checkStuck, c.checkWorkers,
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

func (c *checker) add(level, name, text, fix string) {
	c.checks = append(c.checks, Check{level, name, display.Line(text), display.Line(fix)})
}

// failWithError adds a failed check for err. This program's errors have the form "problem:
// fix". For an error without a fix, it uses otherwise.
func (c *checker) failWithError(name string, err error, otherwise string) {
	text, fix, ok := strings.Cut(oneLine(err), ": ")
	if !ok {
		fix = otherwise
	}
	if bad, ok := errors.AsType[*input.FieldError](err); ok {
		cause := " (" + bad.Error() + ")"
		text, fix = text+cause, strings.TrimSuffix(fix, cause)
	}
	c.fail(name, text, fix)
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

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

func (c *checker) forDuration(ms int64) string {
	return "for " + display.Approx(max(0, c.now.Sub(time.UnixMilli(ms))))
}

// JoinNames joins up to five names with commas, and appends a count of the rest.
func JoinNames(names []string) string {
	const limit = 5
	if len(names) > limit {
		return strings.Join(names[:limit], ", ") + fmt.Sprintf(" and %d more", len(names)-limit)
	}
	return strings.Join(names, ", ")
}
