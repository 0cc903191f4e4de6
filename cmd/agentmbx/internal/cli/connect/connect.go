// Package connect connects a command to the admin API of a local or remote relay.
package connect

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// maxTokenFile is the size limit of a token file.
const maxTokenFile = 4 << 10

// Target selects the relay that a command works on: a store on this machine or a remote relay.
type Target struct {
	Settings       *config.Reader
	cmd            *cobra.Command
	localFlags     []string // flags that select a local store
	url, tokenFile string
}

// BindLocal is like [Bind], but the target is always a store on this machine.
func BindLocal(cmd *cobra.Command, names ...string) *Target {
	return &Target{cmd: cmd, Settings: config.Bind(cmd, append([]string{"store-dir"}, names...)...)}
}

// Bind adds --store-dir, --config and the named settings' flags to a command, with --url
// and --token-file for a remote relay.
func Bind(cmd *cobra.Command, names ...string) *Target {
	d := BindLocal(cmd, names...)
	d.localFlags = slices.Concat([]string{"store-dir"}, names, []string{"config"})
	cmd.Flags().StringVar(&d.url, "url", "", "admin API `URL` of a remote relay, instead of a local store (or set "+config.EnvAdminURL+")")
	cmd.Flags().StringVar(&d.tokenFile, "token-file", "", "`file` with the admin token for --url (or set "+config.EnvAdminTokenFile+")")
	return d
}

// With runs fn with the admin service of the running relay or, if none is running, with
// one that holds the store's lock.
func (d *Target) With(ctx context.Context, e cmdutil.Streams, fn func(admin.Service) error) error {
	c, err := d.remoteClient()
	if err != nil {
		return err
	}
	if c != nil {
		return fn(c)
	}
	s, err := d.Settings.Read()
	if err != nil {
		return err
	}
	return daemon.WithService(ctx, e, s, fn)
}

// Builder returns the builder of a command that works on the target's admin service.
func (d *Target) Builder(e cmdutil.Streams) cmdutil.Builder[admin.Service] {
	return cmdutil.Builder[admin.Service]{Streams: e, Cmd: d.cmd, Open: func(ctx context.Context, fn func(admin.Service) error) error {
		return d.With(ctx, e, func(svc admin.Service) error {
			err := fn(svc)
			if errors.As(err, new(*cmdutil.ExitError)) {
				return err
			}
			return cmdutil.AdminError(err)
		})
	}}
}

// Running reports whether svc is a running relay, and not a store that this process opened.
func Running(svc admin.Service) bool {
	_, ok := svc.(*api.Client)
	return ok
}

// Relay is a connection that outlasts restarts of the relay. While none responds, calls
// return api.ErrNotRunning or, on a database, store.ErrUnavailable.
type Relay struct {
	Service  admin.Service
	Where    string // the store's name or the URL, for display
	StoreDir string // "" for a remote relay
}

// Session runs fn with a connection that may stay open for long, so it never locks an
// SQLite store.
func (d *Target) Session(ctx context.Context, e cmdutil.Streams, fn func(Relay) error) error {
	c, err := d.remoteClient()
	if err != nil {
		return err
	}
	if c != nil {
		return fn(Relay{Service: c, Where: c.Place()})
	}
	s, err := d.Settings.Read()
	if err != nil {
		return err
	}
	if s.DatabaseURL == "" {
		return fn(Relay{api.At(s.StoreDir), s.StoreDir, s.StoreDir})
	}
	return daemon.WithService(ctx, e, s, func(svc admin.Service) error { return fn(Relay{svc, s.StoreName(), s.StoreDir}) })
}

// Location names the relay's URL or its store.
func (d *Target) Location() (string, error) {
	if c, err := d.remoteClient(); err != nil {
		return "", err
	} else if c != nil {
		return c.Place(), nil
	}
	s, err := d.Settings.Read()
	return s.StoreName(), err
}

// Client returns the client of a running relay. Unlike Session, it works while the
// settings file is invalid.
func (d *Target) Client() (*api.Client, error) {
	if c, err := d.remoteClient(); c != nil || err != nil {
		return c, err
	}
	s, err := d.Settings.Location()
	return api.At(s.StoreDir), err
}

// remoteClient returns a client for a remote relay, or nil if the target is a local store.
// A flag that selects a store overrides a URL in the environment.
func (d *Target) remoteClient() (*api.Client, error) {
	flags := d.cmd.Flags()
	if flags.Lookup("url") == nil {
		return nil, nil
	}
	url, tokenFile, from := d.url, d.tokenFile, "--url"
	isLocal := slices.ContainsFunc(d.localFlags, flags.Changed)
	switch {
	case url != "" && isLocal:
		return nil, cmdutil.Usage(fmt.Errorf("--url cannot be combined with --%s: choose a remote relay or a local store", strings.Join(d.localFlags, " or --")))
	case url == "" && flags.Changed("url"):
		return nil, cmdutil.Usage(errors.New("--url is empty: use http://HOST:PORT or https://HOST:PORT"))
	case url == "" && !isLocal:
		url, from = input.Trim(os.Getenv(config.EnvAdminURL)), config.EnvAdminURL
	}
	if url == "" {
		if tokenFile != "" {
			return nil, cmdutil.Usage(fmt.Errorf("--token-file applies only to a remote relay: add --url or set %s", config.EnvAdminURL))
		}
		return nil, nil
	}
	if tokenFile == "" {
		var err error
		if tokenFile, err = cmdutil.EnvPath(config.EnvAdminTokenFile); err != nil {
			return nil, err
		}
	}
	if tokenFile == "" {
		return nil, cmdutil.Usage(fmt.Errorf("a remote relay requires a token: give --token-file or set %s", config.EnvAdminTokenFile))
	}
	token, err := readAdminToken(tokenFile)
	if err != nil {
		return nil, err
	}
	c, err := api.Remote(url, token)
	if err != nil {
		return nil, cmdutil.Usage(fmt.Errorf("%s: %w", from, err))
	}
	return c, nil
}

// readAdminToken reads a token from file. It rejects a file that other users can read.
func readAdminToken(file string) (string, error) {
	st, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", cmdutil.NotFound(fmt.Errorf("token file %s does not exist", file))
	}
	if err != nil {
		return "", err
	}
	if st.Mode().IsRegular() && !safefile.Private(st) {
		return "", cmdutil.Refused(fmt.Errorf("other users can read the token file %s: run chmod 600 %s", file, file))
	}
	b, err := safefile.Read(file, maxTokenFile)
	if err != nil {
		return "", cmdutil.Usage(fmt.Errorf("token file: %w", err))
	}
	token := input.Value(b)
	if token == "" || strings.ContainsAny(token, " \t\r\n") {
		return "", cmdutil.Usage(fmt.Errorf("%s must contain one token and nothing else", file))
	}
	if strings.HasPrefix(token, api.TokenPrefix) {
		return token, nil
	}
	return strings.TrimSpace(string(input.Text(b))), nil // quotes may be part of a token that the operator chose
}
