package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/fault"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// dialSocket returns the client of the relay that has the admin socket, or nil.
func dialSocket(ctx context.Context, dir string) (*api.Client, error) {
	c, err := api.Dial(ctx, dir)
	if errors.Is(err, api.ErrNotRunning) {
		return nil, nil
	}
	return c, errkind.FromAdmin(err)
}

// openLocal opens the store for a command. An SQLite store stays locked until close.
func openLocal(ctx context.Context, e cmdutil.Streams, s config.Settings) (_ *admin.Local, close func() error, err error) {
	st, err := storage.OpenForCommand(ctx, s)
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
		agreed, errAgreed := admin.ReplicaSettings(r)
		return cmp.Or(err, errAgreed, s.Adopt(agreed))
	}); err != nil {
		return nil, nil, err
	}
	// Only drills and discards sign anything, so a missing key is not an error.
	key, _, err := relay.LoadKey(s.StoreDir, s.Key, true)
	if err != nil || key.Public() != in.RelayKey {
		key = wire.PrivateKey{}
	}
	log := cmdutil.NewLog(s.LogFormat, io.Discard, io.Discard)
	// This process holds the store's lock, so any delivery in progress was left by a relay
	// that crashed, and the operator must resolve it. If Recover fails, the next start
	// retries.
	_, _ = delivery.New(delivery.Options{Store: st, Log: log}).Recover(ctx)
	r := relay.Detached(relay.Options{Store: st, Key: key, Version: cmdutil.Version, Limits: s.Limits, Observers: observers(setting), Log: log})
	local, err := newLocal(s, st, r, in.RelayKey, key, setting, servingOptions{}, log)
	if err != nil {
		return nil, nil, err
	}
	if s.DatabaseURL == "" { // Begin would remove the files of a replica's running backup
		local.Begin()
	}
	return local, func() error {
		err := local.Close()
		if warning := local.BackupWarning(); warning != "" {
			fmt.Fprintf(e.Err, "agentmbx: warning: %s\n", cmdutil.Printable(warning))
		}
		if err := flushRevocations(local); err != nil {
			fmt.Fprintf(e.Err, "agentmbx: warning: cannot upload revocations to the bucket; the relay will retry at its next start: %s\n", cmdutil.Printable(err.Error()))
		}
		return errors.Join(err, st.Close())
	}, nil
}

// flushRevocations makes a last attempt before the store is closed.
func flushRevocations(l *admin.Local) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return l.FlushRevocations(ctx)
}

// servingOptions holds the parts of admin.Options that only a serving relay has.
type servingOptions struct {
	issuer     admin.Issuer // nil without accounts
	dispatcher admin.Dispatcher
	projector  admin.Projector // nil without evidence
	jobEnded   func(jobs.Run)
	live       *liveRelay // nil in a command

	certificateProblem func() string // nil without TLS
	replicaName        string        // in the list of replicas
	agreedSettings     func() map[string]string
	probes             admin.Probes
	faults             *fault.Hub
}

// newLocal returns the admin service for a store that this process has open.
func newLocal(s config.Settings, st storage.Store, r *relay.Relay, pub wire.PublicKey, key wire.PrivateKey, setting embedded.Setting, serve servingOptions, log *slog.Logger) (*admin.Local, error) {
	folder := &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: pub, Keep: s.BackupKeep, Version: cmdutil.Version, Log: log, Now: time.Now, Config: []byte(s.File)}
	var err error
	if s.AgeRecipient != "" {
		if folder.Recipients, err = backup.ParseRecipients(s.AgeRecipient); err != nil {
			return nil, errkind.Usage(fmt.Errorf("MBX_BACKUP_AGE_RECIPIENT: %w", err))
		}
	}
	o := admin.Options{Relay: r, Store: st, Backups: folder, Key: key, Version: cmdutil.Version, Hosted: s.Accounts.Hosted(), Issuer: serve.issuer, Courier: serve.dispatcher, Evidence: setting.On, Projector: serve.projector,
		BackupSchedule: adminSchedule(s.BackupSchedule), DrillSchedule: adminSchedule(s.DrillSchedule), IdentityFile: s.AgeIdentityFile, Ended: serve.jobEnded}
	if x := serve.live; x != nil {
		o.Reload = func() ([]string, []string, error) { return x.reload(false) }
		o.PlanReload = func() ([]string, []string, error) { return x.reload(true) }
		o.Diagnostics = x.diagnostics
		o.StoreTraces, o.NewStore = storage.FindStoreTraces(x.configured, pub, log), s.Platform.Init
		o.BackupSettings = func() map[string]string { return BackupSettings(x.currentSettings()) }
	}
	o.AllowUnencrypted, o.CertificateProblem, o.ReplicaName = s.AllowUnencrypted, serve.certificateProblem, serve.replicaName
	o.EvidenceProblem = evidenceFileProblem(setting, st, s.StoreDir)
	o.AgreedSettings, o.Probes, o.Faults = serve.agreedSettings, serve.probes, serve.faults
	o.DatabaseDigest = postgres.URLDigest(s.DatabaseURL)
	o.PublicURL, o.InviteLinks = s.PublicURL, s.InviteLinks
	if s.AgeIdentityFile == "" { // an identity file is read only when needed
		if o.Identities, err = s.Identities(""); err != nil {
			return nil, err
		}
	}
	if bucket := s.Offsite(pub); bucket != nil && s.S3.ReadOnly {
		o.ReadOnlyBucket = bucket.URL()
	} else if bucket != nil {
		o.Offsite = &admin.Offsite{Folder: bucket, Init: s.Platform.Init, WrongIdentity: s.CheckIdentity() != nil}
	}
	return admin.NewLocal(o)
}

// BackupSettings returns admin.Status.BackupSettings for s.
func BackupSettings(s config.Settings) map[string]string {
	digest := func(v any) string { return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, v))) }
	return map[string]string{"backup.dir": digest(s.BackupDir), "backup.keep": digest(s.BackupKeep), "backup.age_recipient": digest(s.AgeRecipient)}
}

// adminSchedule converts a schedule for admin.Options, where "" means off.
func adminSchedule(s string) string {
	if s == "off" {
		return ""
	}
	return s
}

// WithService runs fn with the Service of the store in the settings. That is the relay
// on the admin socket, or else the store itself. Replicas elsewhere may
// be serving a database meanwhile.
func WithService(ctx context.Context, e cmdutil.Streams, s config.Settings, fn func(admin.Service) error) error {
	c, err := dialSocket(ctx, s.StoreDir)
	if s.DatabaseURL == "" { // a database needs no socket
		if err != nil {
			return err
		}
		if c != nil {
			return fn(c)
		}
	}
	// The socket in a default folder may be that of another relay, or of a frozen process.
	replica := storage.ReplicaOn(ctx, c)
	if storage.UsesDatabase(replica, s) && !postgres.RejectsLogin(ctx, s.DatabaseURL) { // works even at the server's connection limit
		return fn(c)
	}
	return WithStore(ctx, e, s, func(local *admin.Local) error {
		if replica.ID != "" && hasReplica(ctx, local, replica.ID) {
			return fn(c)
		}
		err := fn(local)
		if !errors.Is(err, relay.ErrDetached) {
			return err
		}
		err = fmt.Errorf("%w: start one with %s", err, s.StartCommand())
		if s.DatabaseURL != "" {
			return fmt.Errorf("%w; if replicas are running, run this command on a replica's machine, or pass its --url", err)
		}
		return err
	})
}

// WithStore is like WithService, but never uses the admin socket.
func WithStore(ctx context.Context, e cmdutil.Streams, s config.Settings, fn func(*admin.Local) error) error {
	local, done, err := openLocal(ctx, e, s)
	if err != nil {
		return err
	}
	return errors.Join(fn(local), done())
}

// hasReplica reports whether a replica serves local's database, perhaps through another URL.
func hasReplica(ctx context.Context, local *admin.Local, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	stored, _ := local.Replicas(ctx) // after an error, the command uses local and reports its own
	return slices.ContainsFunc(stored, func(r admin.Replica) bool { return r.ID == id })
}
