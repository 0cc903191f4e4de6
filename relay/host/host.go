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
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors about a home.
var (
	ErrNoHome     = hostdir.ErrNoHome                                  // Init has not made a host in the folder
	ErrExists     = errors.New("a host already exists in this folder") // returned by Init
	ErrUnsafe     = homefile.ErrUnsafe                                 // other users may have placed, or may read, the home or a file in it
	ErrDaemonRuns = hostdir.ErrDaemonRuns                              // another process is the home's daemon
)

// Errors about host.db. Each says what to do next.
var (
	ErrForeignDB = hostdb.ErrForeignDB
	ErrNewerDB   = hostdb.ErrNewerDB
	ErrNoDB      = hostdb.ErrNoDB
	ErrDamagedDB = hostdb.ErrDamagedDB
)

// Config is the content of config.json: its version V, the name Host and the URL Relay.
type Config hostdir.Config

// tx is a transaction on host.db.
type tx = hostdb.Tx

// Options says how to open a home.
type Options struct {
	// Home is the folder.
	Home string

	// RelayURL is the relay to use; it wins over the configuration's. "" leaves that.
	RelayURL string

	// Version is this program's, for GET /v1/status.
	Version string

	// Now is the clock; nil means time.Now.
	Now func() time.Time

	// Log hears what a person might want to know; nil for nothing.
	Log *slog.Logger

	// Transport carries the calls to a relay; nil for an own one.
	Transport http.RoundTripper

	// TokenCommand and TokenFile are where an account's tokens for the relay come
	// from, the command first; without either a sign-in is used for its relay.
	TokenCommand, TokenFile string
}

// nowFunc returns o.Now, or time.Now if that is nil.
func (o Options) nowFunc() func() time.Time {
	if o.Now == nil {
		return time.Now
	}
	return o.Now
}

// Host is an open home. Safe for concurrent use.
type Host struct {
	*env
	relay *relayTransport
	lan   *lanTransport

	tickMu sync.Mutex // allows one tick at a time

	itemsPerTx int                         // items received in one transaction; tests lower it
	pairingKey func(token string) [32]byte // wire.PairingKey; tests use a cheaper one
}

// env holds what a Host shares with its transports.
type env struct {
	opts         Options
	log          *slog.Logger
	now          func() time.Time
	db           *hostdb.DB
	self         *hostdir.Identity
	tickRequests chan struct{} // signals the daemon to tick

	// crashPoint is called at each point where a crash would matter. Only tests set it.
	crashPoint func(point string)
}

// Init makes a host of this name in a folder that has none.
func Init(ctx context.Context, o Options, name string) error {
	if !wire.ValidHostName(name) {
		return fmt.Errorf("invalid host name %q: use 1 to 63 letters, digits, dots, dashes or underscores", name)
	}
	if err := os.MkdirAll(o.Home, 0o700); err != nil {
		return err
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
	// The configuration comes last: without it there is no host, and a call that
	// was cut short is simply made again.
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
	err = d.Write(ctx, func(t *tx) error { return ensureMailbox(t, "owner", true) })
	if err := errors.Join(err, d.Close()); err != nil {
		return err
	}
	return hostdir.WriteConfig(o.Home, hostdir.Config{V: 1, Host: name})
}

// Open opens a home. It returns ErrNoHome when there is none.
func Open(ctx context.Context, o Options) (*Host, error) {
	self, err := hostdir.LoadIdentity(o.Home)
	if err != nil {
		return nil, err
	}
	e := &env{
		opts: o, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), now: o.nowFunc(), self: self,
		tickRequests: make(chan struct{}, 1), crashPoint: func(string) {},
	}
	if e.db, err = hostdb.Open(ctx, o.Home, false, e.now); err != nil {
		return nil, err
	}
	h := &Host{env: e, itemsPerTx: 100, pairingKey: wire.PairingKey}
	if err := h.queueRotations(ctx); err != nil {
		return nil, errors.Join(err, h.db.Close())
	}
	h.relay, h.lan = newRelayTransport(h), newLANTransport(h)
	return h, nil
}

// Close closes the home. Nothing of it may be used afterwards.
func (h *Host) Close() error {
	h.lan.client.Close()
	h.relay.close()
	return h.db.Close()
}

// Name is this host's name.
func (h *Host) Name() string { return h.self.Name() }

// Key is this host's public key.
func (h *Host) Key() wire.PublicKey { return h.self.PublicKey() }

// reloadFiles takes over what another process changed in the home's files.
func (h *Host) reloadFiles(ctx context.Context) error {
	changed, err := h.self.ReloadKeys()
	if err == nil && changed {
		err = h.queueRotations(ctx)
	}
	if err != nil {
		return err
	}
	return h.self.ReloadConfig()
}

// requestTick asks for a tick soon.
func (e *env) requestTick() {
	select {
	case e.tickRequests <- struct{}{}:
	default:
	}
}

// relayURL returns the URL of the relay in use, or "" if there is none.
func (e *env) relayURL() string { return e.self.Config().RelayURL(e.opts.RelayURL) }

// relayCaller is who signs this host's calls to a relay.
func (e *env) relayCaller() relayclient.Caller {
	return relayclient.Caller{Host: e.self.Name(), Key: e.self.Keyring().Key}
}
