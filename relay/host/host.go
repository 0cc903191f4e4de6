package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/internal/sandbox"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors about a home.
var (
	ErrNoHome     = hostdir.ErrNoHome                                  // the folder has not been initialised with Init
	ErrExists     = errors.New("a host already exists in this folder") // returned by Init
	ErrDaemonRuns = hostdir.ErrDaemonRuns                              // another process is the home's daemon
)

// Errors about host.db. Each message includes the next step.
var (
	ErrForeignDB = hostdb.ErrForeignDB
	ErrNewerDB   = hostdb.ErrNewerDB
	ErrDamagedDB = hostdb.ErrDamagedDB
)

// Config is the content of config.json: the format version V, the host's name Host and the
// relay's URL Relay.
type Config hostdir.Config

// Options configures how a home is opened.
type Options struct {
	// Home is the host's folder. A relative path is resolved once, when the home is opened.
	Home string

	// RelayURL, if not empty, overrides the configured relay.
	RelayURL string

	// Version is the program version that GET /v1/status and requests to the relay report. Doctor compares it with the daemon's.
	Version string

	// Temporary means that the home is deleted after one job. Such a host uses a link only
	// while the relay accepts mail, and does not wait for approval if its invite is refused.
	Temporary bool

	// Now is the clock; nil means time.Now.
	Now func() time.Time

	// Log receives messages for the operator; nil discards them.
	Log *slog.Logger

	// Transport makes the HTTP requests to a relay; nil means a default transport.
	Transport http.RoundTripper

	// TokenCommand and TokenFile supply account tokens for the relay. The command takes
	// precedence. If neither is set, a saved sign-in supplies tokens for its own relay.
	TokenCommand, TokenFile string

	// OnLockWait, if not nil, is called from another goroutine when a write has waited a few
	// seconds for another process.
	OnLockWait func()

	// IsOwnTask, if not nil, reports whether this process belongs to the command that a worker
	// runs for a message. A failed reply from any other process stops that command.
	IsOwnTask func(mailbox, id string) (bool, error)

	// CanInterrupt, if not nil, reports whether a message is with a worker that obeys [Agent.StopRequests].
	// Stopping any other leased task sets TaskStop.Problem.
	CanInterrupt func(mailbox, id string) (bool, error)

	// WorkerLocks, if not nil, lets [Doctor] and [View.Status] report the workers that are missing or have died.
	WorkerLocks func() ([]WorkerLock, error)

	// UseSIGIO lets a wait for mail have the kernel send SIGIO to this process. On Linux, Close then
	// returns about 10 ms sooner. Set it only if the program has no other use for that signal.
	UseSIGIO bool
}

// withAbsoluteHome returns options whose home does not depend on the working directory.
func (o Options) withAbsoluteHome() (_ Options, err error) {
	if o.Home != "" && !filepath.IsAbs(o.Home) {
		o.Home, err = filepath.Abs(o.Home)
	}
	return o, err
}

func (o Options) logger() *slog.Logger { return cmp.Or(o.Log, slog.New(slog.DiscardHandler)) }

func (o Options) nowFunc() func() time.Time {
	if o.Now == nil {
		return time.Now
	}
	return o.Now
}

// Host is an open home, the folder that holds a machine's keys and mail. It is safe for
// concurrent use.
type Host struct {
	*env
	relay *relayTransport
	lan   *lanTransport

	tickMu   sync.RWMutex   // Tick and RotateKey lock it, and the daemon's jobs share it
	closing  sync.WaitGroup // the watchers of waitForMail that have yet to stop
	shuffles atomic.Uint64  // seeds the order of the peers, so that a simulation can be replayed

	isKept    bool        // a Keeper has opened it
	isRetired atomic.Bool // its Keeper is waiting to close it

	itemsPerTx    int                         // items received in one transaction; tests lower it
	checkInterval time.Duration               // tickInterval; tests raise it
	pairingKey    func(token string) [32]byte // wire.PairingKey; tests use a cheaper one
	wakeUps       chan struct{}               // replaces the daemon's file watch, which testing/synctest cannot run
}

// env holds what a Host shares with its transports.
type env struct {
	opts         Options
	log          *slog.Logger
	now          func() time.Time
	db           *hostdb.DB
	self         *hostdir.Identity
	tickRequests chan struct{} // signals the daemon to tick
	isDaemon     atomic.Bool   // Daemon is running
	ackChecked   atomic.Bool   // checkAck has run since the home was opened

	// crashPoint is called at each point where a crash would matter. Only tests set it.
	crashPoint func(point string)
}

// Init creates a host with the given name in o.Home. It returns ErrExists if the folder
// already has one.
func Init(ctx context.Context, o Options, name string) error {
	if err := checkHostName(name); err != nil {
		return err
	}
	o, err := o.withAbsoluteHome()
	if err != nil {
		return err
	}
	if err := safefile.MkdirAll(o.Home, 0o700); err != nil {
		return sandbox.Explain(err)
	}
	if err := hostdir.Check(o.Home); err != nil {
		return err
	}
	for _, f := range []string{hostdir.ConfigFile, hostdir.KeysFile, hostdb.FileName} {
		if _, err := os.Lstat(filepath.Join(o.Home, f)); err == nil && f == hostdir.ConfigFile {
			return ErrExists
		} else if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if err := safefile.SyncParents(o.Home); err != nil {
		return err
	}
	// Write the configuration last. The host does not exist without it, so an interrupted
	// Init can simply be repeated.
	keys := filepath.Join(o.Home, hostdir.KeysFile)
	if _, err := os.Lstat(keys); errors.Is(err, os.ErrNotExist) {
		k, err := hostdir.NewKeyring()
		if err != nil {
			return err
		}
		if err := k.Write(keys); err != nil {
			return err
		}
	}
	d, err := hostdb.Open(ctx, o.Home, true, o.nowFunc())
	if err != nil {
		return err
	}
	err = d.Write(ctx, func(t *hostdb.Tx) error { return hostdb.EnsureMailbox(t, "owner") })
	if err := errors.Join(err, d.AddIndexes(ctx), d.Close()); err != nil {
		return err
	}
	return hostdir.WriteConfig(o.Home, hostdir.Config{V: 1, Host: name})
}

func checkHostName(name string) error {
	if !wire.ValidHostName(name) {
		return fmt.Errorf("invalid host name %q: use 1 to 63 letters, digits, dots, dashes or underscores", name)
	}
	return nil
}

// Open opens a home. It returns ErrNoHome when there is none.
func Open(ctx context.Context, o Options) (*Host, error) {
	o, err := o.withAbsoluteHome()
	if err != nil {
		return nil, err
	}
	h, err := openHome(ctx, o)
	if err != nil {
		return nil, doctor.ExplainOpenError(o.doctorOptions(), err)
	}
	return h, nil
}

func openHome(ctx context.Context, o Options) (*Host, error) {
	self, err := hostdir.LoadIdentity(o.Home)
	if err != nil {
		return nil, err
	}
	e := &env{
		opts: o, log: o.logger(), now: o.nowFunc(), self: self,
		tickRequests: make(chan struct{}, 1), crashPoint: func(string) {},
	}
	if e.db, err = hostdb.Open(ctx, o.Home, false, e.now); err != nil {
		return nil, err
	}
	e.db.AfterCommit, e.db.OnLockWait = e.announceCommit, o.OnLockWait
	e.db.KeepReserve(o.warnOfReserve)
	h := &Host{env: e, itemsPerTx: 100, checkInterval: tickInterval, pairingKey: wire.PairingKey}
	if err := h.queueRotations(ctx); err != nil {
		return nil, errors.Join(err, h.db.Close())
	}
	h.relay, h.lan = newRelayTransport(h), newLANTransport(h)
	return h, nil
}

// Close closes the home. The Host must not be used afterwards.
func (h *Host) Close() error {
	defer h.closing.Wait()
	h.lan.client.Close()
	h.relay.close()
	return h.db.Close()
}

// Name returns this host's name.
func (h *Host) Name() string { return h.self.Name() }

// Key returns this host's public key.
func (h *Host) Key() wire.PublicKey { return h.self.PublicKey() }

// reloadFiles picks up changes that another process made to the keys or the configuration.
func (h *Host) reloadFiles(ctx context.Context) error {
	if err := h.checkKept(ctx); err != nil {
		return err
	}
	changed, err := h.self.ReloadKeys()
	if err == nil && changed {
		err = h.queueRotations(ctx)
	}
	if err != nil {
		return err
	}
	return h.self.ReloadConfig()
}

// relayURL returns the URL of the relay in use, or "" if there is none.
func (e *env) relayURL() string { return e.self.Config().RelayURL(e.opts.RelayURL) }

// Event is an entry in the host's audit log, which records changes and problems that
// concern its keys, peers and mail.
type Event struct {
	At     time.Time `json:"at"`
	Event  string    `json:"event"`
	Detail string    `json:"detail"`
}

// Audit returns up to limit audit entries, newest first. If event is not empty, it returns
// only entries of that type.
func (h *Host) Audit(ctx context.Context, event string, limit int) (events []Event, err error) {
	entries, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]hostdb.AuditEntry, error) { return hostdb.AuditLog(t, event, limit) })
	events = make([]Event, len(entries))
	for i, e := range entries {
		events[i] = Event(e)
	}
	return events, err
}
