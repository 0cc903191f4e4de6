package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// WithService runs fn with the Service of the store in the settings. That is the relay
// on the admin socket, or else the store itself. Replicas elsewhere may
// be serving a database meanwhile.
func WithService(ctx context.Context, e cmdutil.Streams, s config.Settings, fn func(admin.API) error) error {
	location := storage.Locate(s)
	running, err := location.FindRelay(ctx)
	if err != nil {
		return classify.Admin(err)
	}
	if running.ServesStore {
		return fn(running.Client)
	}
	return WithStore(ctx, e, s, func(local *service.Local) error {
		if running.IsReplicaOf(ctx, local) {
			return fn(running.Client)
		}
		err := fn(local)
		if !errors.Is(err, relay.ErrDetached) {
			return err
		}
		err = fmt.Errorf("%w: start one with %s", err, s.StartCommand())
		if location.Shared() {
			return fmt.Errorf("%w; if replicas are running, run this command on a replica's machine, or pass its --url", err)
		}
		return err
	})
}

// WithStore is like WithService, but never uses the admin socket.
func WithStore(ctx context.Context, e cmdutil.Streams, s config.Settings, fn func(*service.Local) error) error {
	local, done, err := openLocal(ctx, e, s)
	if err != nil {
		return err
	}
	return errors.Join(fn(local), done())
}

// openLocal opens the store for a command. An SQLite store stays locked until close.
func openLocal(ctx context.Context, e cmdutil.Streams, s config.Settings) (_ *service.Local, close func() error, err error) {
	location := storage.Locate(s)
	st, err := location.OpenExisting(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, st.Close())
		}
	}()
	var in store.Info
	var setting embedded.Setting
	if err := st.View(ctx, func(r store.Reader) (err error) {
		if in, err = r.Info(); err == nil {
			setting, err = offlineEvidence(r, s)
		}
		errAdopt := adoptRelaySettings(r, &s)
		return cmp.Or(err, errAdopt)
	}); err != nil {
		return nil, nil, err
	}
	// Only drills and discards sign anything, so a missing key is not an error.
	key, _, err := storage.ReadKey(s, storage.KeyExisting)
	if err != nil || key.Public() != in.RelayKey {
		key = wire.PrivateKey{}
	}
	log := e.NewLog(s.LogFormat, io.Discard, io.Discard)
	// This process holds the store's lock, so any delivery in progress was left by a relay
	// that crashed, and the operator must resolve it. If Recover fails, the next start
	// retries.
	_, _ = alert.New(alert.Options{Store: st, Log: log}).Recover(ctx)
	r := relay.Detached(relay.Options{Store: st, Key: key, Version: cmdutil.Version, Limits: s.Limits, Observers: observers(setting), Log: log})
	local, err := newLocal(s, st, r, in.RelayKey, key, setting, nil, log)
	if err != nil {
		return nil, nil, err
	}
	if !location.Shared() { // Begin would remove the files of a replica's running backup
		local.Begin()
	}
	return local, func() error {
		err := local.Close()
		if warning := local.BackupWarning(); warning != "" {
			e.Advise("agentmbx: warning: " + cmdutil.Printable(warning))
		}
		if local.MissedBucket() {
			return errors.Join(err, st.Close())
		}
		if err := flushRevocations(local); err != nil {
			e.Advise("agentmbx: warning: cannot upload revocations to the bucket; the relay will retry at its next start: " + cmdutil.Printable(err.Error()))
		}
		return errors.Join(err, st.Close())
	}, nil
}
