// Package connect connects a command to the admin API of a local or remote relay.
package connect

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Size limits of a token file and of other files.
const (
	maxTokenFile = 4 << 10
	maxFile      = 1 << 20
)

// Target is the relay that a command works on: a store on this machine or a remote relay.
// It reads only flags, which [AddSelection] completes.
type Target struct {
	Settings     *config.Reader
	cmd          *cobra.Command
	remote       config.Context
	readSettings func() (config.Settings, error)
}

// Bind adds --store-dir, --config and the named settings' flags to a command, with --url,
// --token-file and --ca-file for a remote relay.
func Bind(cmd *cobra.Command, names ...string) *Target {
	t := &Target{cmd: cmd, Settings: config.Bind(cmd, append([]string{"store-dir"}, names...)...)}
	t.readSettings = sync.OnceValues(func() (config.Settings, error) { return t.readChecked(t.Settings.ReadForClient, CheckFolder) })
	cmdutil.Word.FlagVar(cmd, &t.remote.URL, "url", "", "admin API `URL` of a remote relay, instead of a local store (or set "+config.EnvAdminURL+")")
	cmdutil.File.FlagVar(cmd, &t.remote.TokenFile, "token-file", "", "`file` with the admin token for --url (or set "+config.EnvAdminTokenFile+")")
	cmdutil.File.FlagVar(cmd, &t.remote.CAFile, "ca-file", "", "PEM `file` of the private CA for --url")
	return t
}

// readChecked returns the settings from read, unless check finds that they lead to another relay.
func (t *Target) readChecked(read func() (config.Settings, error), check func(*cobra.Command, *config.Reader, config.Settings) error) (config.Settings, error) {
	s, err := read()
	if err != nil {
		return s, err
	}
	return s, check(t.cmd, t.Settings, s)
}

// Remote reports whether the target is a remote relay. Its Settings then do not apply.
func (t *Target) Remote() bool { return t.remote.URL != "" }

// Context returns the name of the target's context, or "".
func (t *Target) Context() string { return flagValue(t.cmd, "context") }

// LocalSettings reads the settings of a local store, once. They are zero for a remote relay.
func (t *Target) LocalSettings() (config.Settings, error) {
	if t.Remote() {
		return config.Settings{}, nil
	}
	return t.readSettings()
}

// With runs fn with the admin service of the running relay or, if none is running, with
// one that holds the store's lock.
func (t *Target) With(ctx context.Context, e cmdutil.Streams, fn func(admin.API) error) error {
	c, err := t.remoteClient()
	if err != nil {
		return err
	}
	if c != nil {
		return fn(c)
	}
	s, err := t.readSettings()
	if err != nil {
		return err
	}
	return daemon.WithService(ctx, e, s, func(svc admin.API) error {
		name := s.StoreName()
		if storage.Locate(s).Shared() && t.cmd.Flag("yes") != nil { // the key tells databases apart
			if st, err := svc.Status(ctx); err == nil { // otherwise fn reports the cause
				name = st.Fingerprint + " on " + name
			}
		}
		cmdutil.SetRelay(t.cmd, name)
		return fn(svc)
	})
}

// Builder returns the builder of a command that works on the target's admin service.
func (t *Target) Builder(e cmdutil.Streams) cmdutil.Builder[admin.API] {
	return cmdutil.Builder[admin.API]{Streams: e, Cmd: t.cmd, Open: func(ctx context.Context, fn func(admin.API) error) error {
		return t.With(ctx, e, func(svc admin.API) error { return classify.Admin(fn(svc)) })
	}}
}

// SettingsBuilder returns the builder of a command that may work without the admin service.
// The command gets [Target.LocalSettings].
func (t *Target) SettingsBuilder(e cmdutil.Streams) cmdutil.Builder[config.Settings] {
	return cmdutil.NewBuilder(e, t.cmd, t.LocalSettings)
}

// Running reports whether svc is a running relay, and not a store that this process opened.
func Running(svc admin.API) bool {
	_, ok := svc.(*api.Client)
	return ok
}

// Relay is a connection that outlasts restarts of the relay. While none responds, calls
// return api.ErrNotRunning or, on a database, store.ErrUnavailable.
type Relay struct {
	Service  admin.API
	Where    string // the store's name or the URL, for display
	StoreDir string // "" for a remote relay
}

// Session runs fn with a connection that may stay open for long, so it never locks an
// SQLite store.
func (t *Target) Session(ctx context.Context, e cmdutil.Streams, fn func(Relay) error) error {
	c, err := t.remoteClient()
	if err != nil {
		return err
	}
	if c != nil {
		return fn(Relay{Service: c, Where: c.Location()})
	}
	s, err := t.readSettings()
	if err != nil {
		return err
	}
	if !storage.Locate(s).Shared() {
		return fn(Relay{api.At(s.StoreDir), s.StoreDir, s.StoreDir})
	}
	return daemon.WithService(ctx, e, s, func(svc admin.API) error { return fn(Relay{svc, s.StoreName(), s.StoreDir}) })
}

// Location names the relay's URL or its store.
func (t *Target) Location() (string, error) {
	if c, err := t.remoteClient(); err != nil {
		return "", err
	} else if c != nil {
		return c.Location(), nil
	}
	s, err := t.readSettings()
	return s.StoreName(), err
}

// Client returns the client of a running relay. Unlike Session, it works while the
// settings file is invalid. If SSH cannot connect, it returns both the client and api.ErrNotRunning.
func (t *Target) Client() (*api.Client, error) {
	if c, err := t.remoteClient(); c != nil || err != nil {
		return c, err
	}
	s, err := t.readChecked(t.Settings.ReadLocation, CheckSocket)
	return api.At(s.StoreDir), err
}

// remoteClient returns a client for a remote relay, or nil if the target is a local store.
func (t *Target) remoteClient() (_ *api.Client, err error) {
	if !t.Remote() {
		return nil, nil
	}
	if session := t.sshSession(); session != nil {
		return session.client, session.connect()
	}
	if !t.cmd.Flags().Changed("token-file") {
		if t.remote.TokenFile, err = cmdutil.EnvPath(config.EnvAdminTokenFile); err != nil {
			return nil, err
		}
	}
	if t.remote.TokenFile == "" {
		return nil, errkind.Usage(fmt.Errorf("a remote relay requires a token: give --token-file or set %s", config.EnvAdminTokenFile))
	}
	return NewClient(t.remote)
}

// NewClient returns a client for a context's relay. It neither connects nor opens a store, and
// the client never prompts. The caller must close it.
func NewClient(c config.Context) (*api.Client, error) {
	if c.SSH != "" {
		return NewTunnel(c.Server()), nil
	}
	if c.URL == "" {
		return api.At(c.StoreDir), nil
	}
	token, err := readAdminToken(c.TokenFile)
	if err != nil {
		return nil, err
	}
	var roots *x509.CertPool
	if c.CAFile != "" {
		pem, err := safefile.Read(c.CAFile, maxFile)
		if err != nil {
			return nil, errkind.Usage(fmt.Errorf("CA file: %w", err))
		}
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(input.Text(pem)) {
			return nil, errkind.Usage(fmt.Errorf("the CA file %s has no certificate in PEM format", c.CAFile))
		}
	}
	client, err := api.Remote(c.URL, token, roots)
	return client, errkind.Usage(err)
}

// readAdminToken reads a token from file. It rejects a file that other users can read.
func readAdminToken(file string) (string, error) {
	st, err := os.Stat(file)
	if err != nil && strings.Contains(file, admin.TokenPrefix) {
		return "", errkind.NotFound(errors.New("the token file does not exist: give the path of a file, not the token itself"))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "", errkind.NotFound(fmt.Errorf("token file %s does not exist", file))
	}
	if err != nil {
		return "", err
	}
	if st.Mode().IsRegular() && !safefile.Private(st) {
		return "", errkind.Refused(fmt.Errorf("other users can read the token file %s: run chmod 600 %s", file, file))
	}
	b, err := safefile.Read(file, maxTokenFile)
	if err != nil {
		return "", errkind.Usage(fmt.Errorf("token file: %w", err))
	}
	token := input.Value(b)
	if token == "" || strings.ContainsAny(token, " \t\r\n") {
		return "", errkind.Usage(fmt.Errorf("%s must contain one token and nothing else", file))
	}
	if strings.HasPrefix(token, admin.TokenPrefix) {
		return token, nil
	}
	return strings.TrimSpace(string(input.Text(b))), nil // quotes may be part of a token that the operator chose
}
