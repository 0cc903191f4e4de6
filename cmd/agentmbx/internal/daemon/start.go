package daemon

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/systemd"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// retryDelay is the wait between attempts to start. A failed restore may have read a
	// whole backup, so it waits longer, up to maxRetryDelay.
	retryDelay    = 2 * time.Second
	maxRetryDelay = 5 * time.Minute
)

// starter starts a relay while its server.Front already serves health checks.
type starter struct {
	streams     cmdutil.Streams
	settings    config.Settings
	configured  config.Settings // the settings before replicaFolder changed them
	alerts      alert.Settings
	alarm       *startAlarm
	log         *slog.Logger
	output      *processLog // has log
	spare       *spareFiles
	adminServer *adminServer
	front       *server.Front
	memory      relay.Memory      // at the start
	cert        *netutil.CertPair // nil for plain HTTP

	hooks metricsHooks

	reader  *config.Reader
	hangups chan os.Signal // holds a SIGHUP until the relay can reload

	process   *process
	stop      context.CancelFunc // stops this relay cleanly
	inherited *inheritance       // nil unless the relay has restarted for a restore

	endStartWait context.CancelFunc // nil except in a replica; see replicaStartWait

	address string // front's address; "" if the port was still in use
}

// liveRelay is a relay with its admin service, ready to serve.
type liveRelay struct {
	*starter
	store      service.Store
	relay      *relay.Control
	admin      *service.Local
	dispatcher *alert.Dispatcher
	sock       net.Listener  // nil for a replica
	shared     *sharedSocket // nil for SQLite

	issuer    service.Issuer      // nil without accounts
	projector *embedded.Projector // nil without evidence

	key       wire.PrivateKey
	keySource string               // where the relay key was loaded from
	info      relay.Info           // at the start
	traces    []service.StoreTrace // at the start

	listening net.Addr // the mail port; set by run

	reloading sync.Mutex                      // held during a reload, which uses reader
	described []workflow.Setting              // see describeSettings
	current   atomic.Pointer[config.Settings] // the configured settings with reloads applied

	monitors atomic.Pointer[monitors]
}

// reportProgress shows why the relay is not serving yet, in health checks and in systemd.
func (s *starter) reportProgress(reason string) {
	s.front.SetReason(reason)
	systemd.Status(s.log, reason)
}

// startWithRetries starts the relay, retrying for as long as shouldRetryStart allows. The
// store's lock is free between attempts, so that the operator can run commands to fix the
// problem. It returns nil, nil if ctx ends first.
func (s *starter) startWithRetries(ctx context.Context) (*liveRelay, error) {
	lastError := ""
	log, muted := cmdutil.NewMutableLog(s.log) // muted after the first attempt
	log = s.output.faults.Logger(log)
	// Only the first attempt may outlast systemd's timeout, for a restore or a migration. A
	// relay that waits for a repair must time out, or "systemctl start" would never return.
	stopExtending := systemd.ExtendStart(s.log)
	for {
		up, err := s.startOnce(ctx, log)
		stopExtending()
		if err == nil {
			muted.Store(false)
			if lastError != "" {
				log.Info("the start-up error is resolved")
			}
			return up, nil
		}
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			s.log.Info("stopped during start-up")
			return nil, nil
		}
		err = backup.ExplainSpace(storage.ExplainStart(ctx, s.settings, err), s.settings.StoreDir)
		text := display.OneLine(err)
		isNew := withoutDigits(text) != lastError
		if isNew && errors.Is(err, store.ErrOtherKey) {
			s.reportKeyMismatch(ctx)
		}
		if errors.Is(err, store.ErrUnknownOutcome) && storage.Locate(s.settings).Shared() { // the connection broke
			err = store.ErrUnavailable
		}
		why, retry := shouldRetryStart(err, onPlatform())
		if !retry {
			return nil, err
		}
		s.reportProgress(why)
		s.acceptConnections()
		muted.Store(true)
		delay := retryDelay
		if r := (storage.RestoreError{}); errors.As(err, &r) {
			delay = min(max(retryDelay, 4*r.Took), maxRetryDelay)
		}
		if isNew {
			lastError = withoutDigits(text)
			s.log.Error("the relay cannot start; it keeps retrying, and serves only health checks until the error is fixed", "err", text, "every", delay.Round(time.Second).String(), "address", s.address)
		}
		s.alarm.failAttempt(ctx, why)
		if backoff.Sleep(ctx, delay) != nil {
			s.log.Info("stopped during start-up")
			return nil, nil
		}
	}
}

// withoutDigits removes the digits from text, so that errors compare equal if they differ
// only in a byte count or a temporary file name.
func withoutDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' {
			return -1
		}
		return r
	}, text)
}

// shouldRetryStart reports whether to retry a start that failed with err, and returns a
// reason that is safe to show publicly. Temporary problems, such as a full disk, are always
// retried. Unexpected ones, and those that need the operator, are retried only on a platform,
// which shows the service's health but stops restarting it after a few exits.
//
// A failed restore blocks the start, unless package storage will never retry it. Serving the
// old store meanwhile would accept mail that the restore would later discard.
func shouldRetryStart(err error, platform bool) (why string, retry bool) {
	if errors.Is(err, store.ErrFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return "the disk is full: free some space so that the store can be opened", true
	}
	if errors.Is(err, postgres.ErrRejected) { // check first, as it may also match ErrUnavailable
		return "the database rejects the relay's credentials or is not supported", platform
	}
	if unavailable, ok := errors.AsType[*store.UnavailableError](err); ok {
		// The store's own text has no address or credential, unlike the errors that wrap it.
		why, _, _ = strings.Cut(unavailable.Error(), "\n")
		return why, true
	}
	if errors.Is(err, store.ErrUnavailable) {
		return store.ErrUnavailable.Error(), true
	}
	if errors.Is(err, offsite.ErrUnavailable) {
		return "the bucket is unavailable, and the store must be restored from it", true
	}
	type known struct {
		kind error
		why  string
	}
	if errors.As(err, new(storage.RestoreError)) {
		for _, k := range []known{
			{storage.ErrIdentity, "the age identity that decrypts backups cannot be read"},
			{offsite.ErrRejected, "the bucket rejects the relay's requests, and the store must be restored from it"},
			{backup.ErrOtherIdentity, "the backup to restore is encrypted to a different age identity"},
			{backup.ErrNoKey, "the relay key is missing, and a backup cannot be restored without it"},
			{store.ErrOtherKey, "the backup to restore belongs to another relay key"},
			{backup.ErrEncrypted, "the backup to restore is encrypted, and no age identity is set"},
			{backup.ErrNoSpace, "there is not enough disk space to restore the backup"},
			{backup.ErrUnchecked, "the backup to restore could not be checked, and may be intact"},
			{backup.ErrBad, "the backup to restore failed verification"},
			{store.ErrDamaged, "the store that the backup would replace is damaged"},
			{fs.ErrNotExist, "the backup to restore does not exist"},
		} {
			if errors.Is(err, k.kind) {
				return k.why, platform
			}
		}
		return "the backup cannot be restored", platform
	}
	for _, k := range []known{
		{relay.ErrKeyFile, "the configured relay key is invalid"},
		{relay.ErrKeyLost, "the relay key is missing"},
		{store.ErrOtherKey, "the store belongs to another relay key"},
		{store.ErrNewerSchema, "the store was written by a newer version"},
		{store.ErrNotAStore, "the store's file is not a relay store"},
		{store.ErrDamaged, "the store is damaged"},
		{postgres.ErrLive, "the restore waits for the replicas of the previous deployment"},
	} {
		if errors.Is(err, k.kind) {
			return k.why, platform
		}
	}
	if errors.As(err, new(*sqlite.LockedError)) {
		return "another process has the store locked", platform
	}
	if errkind.Of(err) == errkind.ErrFailed && !errors.Is(err, storage.ErrConfigRestored) {
		return "an unexpected error prevents the start", platform
	}
	return "", false
}

// startOnce opens the store and builds the services that use it. It cleans up if it fails.
func (s *starter) startOnce(ctx context.Context, log *slog.Logger) (_ *liveRelay, err error) {
	if s.settings.StoreDir != s.configured.StoreDir { // see replicaFolder
		if err := storage.CheckUnwritableFolder(ctx, s.configured.Current()); err != nil {
			return nil, err
		}
	}
	if err := s.restoreAsPlanned(ctx); err != nil {
		return nil, err
	}
	began := time.Now()
	location := storage.Locate(s.settings.Current())
	st, key, source, err := location.Open(ctx, storage.OpenOptions{Streams: s.streams, Progress: s.reportProgress, Committed: s.hooks.commitHook(), Log: log,
		Restarted: s.inherited != nil})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, st.Close())
		}
	}()
	if err := s.mergeBucket(ctx, st, key, began, source, log); err != nil {
		return nil, err
	}
	remembered, err := s.readAuthority(ctx, st)
	if err != nil {
		return nil, err
	}
	enrolment, issuer, err := newAuthority(ctx, s.settings, st, log)
	if err != nil {
		return nil, err
	}
	setting := serviceEvidence(s.settings)
	if err := embedded.SaveSetting(ctx, st, setting, time.Now()); err != nil {
		return nil, err
	}
	r, err := relay.New(ctx, relay.Options{Store: st, Key: key, Version: cmdutil.Version, Limits: s.settings.Limits, Authority: enrolment, RequireApproval: requiresApproval(s.settings, remembered.Stored),
		Remember: remembered, RequireMerge: s.settings.BackupURL != "" && !s.settings.S3.ReadOnly, Observers: observers(setting), Log: log})
	if err != nil {
		return nil, err
	}
	if err := r.RecordEarlierHolds(ctx); err != nil {
		log.Warn("cannot record earlier holds and discards for the bucket; the next start tries again", "err", err)
	}
	r.SetMemory(s.memory)
	r.SetForgetAfter(s.settings.ForgetAfter)
	info, err := r.Info(ctx, nil)
	if err != nil {
		return nil, err
	}
	dispatcher := alert.New(alert.Options{Store: st, Settings: s.alerts, Relay: RelayName(s.settings.PublicURL, key.Public()), Log: log})
	lr := &liveRelay{starter: s, store: st, relay: r, dispatcher: dispatcher, key: key, keySource: source, info: info}
	if s.inherited != nil {
		lr.described = s.inherited.described
	}
	lr.current.Store(&s.configured)
	lr.recordRetention(ctx)
	lr.issuer, lr.projector = issuer, newProjector(s.settings, st, log)
	lr.traces = storage.Locate(s.configured).FindTraces(key.Public(), log)
	local, err := newLocal(s.settings, st, r, key.Public(), key, setting, lr, log)
	if err != nil {
		return nil, err
	}
	lr.admin = local
	alerts, err := s.settings.Alerts.Delivery()
	if err != nil {
		return nil, err
	}
	lr.applyMonitors(ctx, s.settings, alerts)
	if err := s.adminServer.listen(local, lr.relay); err != nil {
		return nil, err
	}
	if location.Shared() {
		lr.listenAsReplica(ctx)
		return lr, nil
	}
	local.Begin()
	if lr.sock, err = api.Listen(s.settings.StoreDir); err != nil {
		return nil, errors.Join(err, s.adminServer.close())
	}
	return lr, nil
}

// serveSocket serves the admin socket until ctx ends.
func (lr *liveRelay) serveSocket(ctx context.Context) error {
	l := lr.sock
	if lr.shared != nil {
		defer lr.shared.Close()
		if l = lr.shared.waitForListener(ctx, lr.log); l == nil {
			return nil
		}
	}
	return api.Serve(ctx, lr.spare.watchAdmin(l, "the admin socket"), lr.admin, lr.hooks.adminHandler(), lr.log)
}

// run serves until ctx ends. The caller closes the store. l is the listener from
// listenEarly, which may be nil.
func (lr *liveRelay) run(ctx context.Context, l net.Listener) (err error) {
	unmarkSink := markSinkLive(lr.settings, lr.log)
	defer unmarkSink()
	late := l == nil
	if late {
		if l, err = listen(lr.settings); err != nil {
			return errors.Join(err, lr.adminServer.close(), lr.sock.Close())
		}
	}
	lr.listening = l.Addr()
	lr.recordStart(ctx)
	lr.logAuthority()
	select {
	case <-lr.hangups: // before serving, so that a removed token is never accepted
		lr.handleHangup(ctx)
	default:
	}
	lr.front.Open(server.New(server.Options{Relay: lr.relay.Relay, Trust: server.TrustMode(lr.settings.TrustProxy), Log: lr.log, Problems: lr.admin.Problems,
		PublicURL: lr.settings.PublicURL, PathPrefix: pathPrefix(lr.settings.PublicURL),
		Metrics: lr.hooks.publicHandler(), Answered: lr.hooks.responseHook()}))
	lr.hooks.attachRelay(lr.admin, lr.relay)
	lr.acceptConnections()
	lr.printStartup(l.Addr())
	g, ctx := errgroup.WithContext(ctx)
	if late {
		g.Go(func() error { return lr.serveFront(ctx, l) })
	}
	g.Go(func() error { return lr.serveSocket(ctx) })
	g.Go(func() error { return lr.adminServer.serve(ctx, lr.spare) })
	g.Go(func() error { return lr.admin.RunJobs(ctx) })
	g.Go(func() error { lr.settings.SecretFiles.Watch(ctx, lr.log); return nil })
	g.Go(func() error { lr.currentAlarm().resolve(ctx); return nil })
	systemd.Ready(lr.log) // the listeners are open, so commands wait for the goroutines above
	lr.reloadOnHangup(ctx)
	return g.Wait()
}

// mergeBucket calls [service.MergeBucket] if there is a bucket. It must precede every read of the
// store's policies. began is a time before the store was opened.
func (s *starter) mergeBucket(ctx context.Context, st service.Store, key wire.PrivateKey, began time.Time, keySource string, log *slog.Logger) error {
	bucket := s.settings.Catalog().Offsite(key.Public())
	if bucket == nil {
		return nil
	}
	var in store.Info
	var setting embedded.Setting
	if err := st.View(ctx, func(r store.Reader) (err error) {
		if in, err = r.Info(); err == nil {
			setting, err = offlineEvidence(r, s.settings)
		}
		return err
	}); err != nil {
		return err
	}
	s.reportProgress("the store is being compared with the bucket")
	created := in.CreatedAt.UnixMilli() >= began.UnixMilli()
	r := relay.Detached(relay.Options{Store: st, Key: key, Limits: s.settings.Limits, Observers: observers(setting), Log: log})
	return service.MergeBucket(ctx, service.MergeOptions{Relay: r, Store: st, Dir: s.settings.StoreDir, Key: key, Log: log, Bucket: bucket,
		Init: s.settings.Platform.Init, ReadOnly: s.settings.S3.ReadOnly, Replaced: created && !strings.HasSuffix(keySource, relay.NewKeySuffix)})
}
