// Package daemon wires a relay together, and starts, reloads and stops it.
//
// The relay binds its port first, and server.Front responds until the store is open. A
// start-up error ends the process, with two exceptions. The relay always waits for free
// disk space and for its database. On a hosting platform it also waits for the operator to
// fix a key, a store or a failed restore, and for an unexpected error to pass. It releases the
// store's lock between attempts, so that admin commands work.
//
// A failed sync of an SQLite store ends the relay with an error, so that the next start
// recovers the store. On a platform, a relay that fails executes its program again.
//
// To restore a backup on request, the process stops its relay and starts another, which restores
// before it opens the store.
//
// Shutdown ends long polls, then requests, then the admin API, and closes the store last.
// A replica first fails /readyz for a second while it still serves. No data depends on a
// clean shutdown.
package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// Run runs a relay. It binds the port first and, until the relay is ready, responds there
// with the reason for the delay.
func Run(ctx context.Context, e cmdutil.Streams, reader *config.Reader) error {
	// Never unregistered: SIGHUP must not change the exit status of a relay that is stopping.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer runtime.KeepAlive(newHeapFloor())
	environment := os.Environ() // reading the settings removes the secrets
	p := &process{}
	err := p.run(ctx, e, reader, hangups)
	if errors.Is(err, storage.ErrConfigRestored) {
		err = p.run(ctx, e, reader, hangups)
	}
	for err == nil && ctx.Err() == nil && p.confirmed.Load() != nil {
		err = p.run(ctx, e, reader, hangups)
	}
	if plan := p.confirmed.Load(); plan != nil {
		plan.Discard()
		plan.relay.log.Warn("the relay has stopped before the requested restore; the store was not changed")
		plan.relay.output.writer.Flush()
	}
	if onPlatform() && errkind.Of(err) == errkind.ErrFailed && ctx.Err() == nil {
		return restartProcess(ctx, e, reader, environment, err)
	}
	return err
}

// process is what outlasts a restart for a restore.
type process struct {
	restores  service.Restores
	confirmed atomic.Pointer[restorePlan] // until the next relay takes it
}

// nextSettings returns the settings of the next relay.
func (p *process) nextSettings(reader *config.Reader) (config.Settings, error) {
	if plan := p.confirmed.Load(); plan != nil {
		return plan.relay.restartSettings(), nil
	}
	return readSettings(reader)
}

// run runs one relay, until ctx ends or a restore is confirmed.
func (p *process) run(ctx context.Context, e cmdutil.Streams, reader *config.Reader, hangups chan os.Signal) (err error) {
	s, err := p.nextSettings(reader)
	if err != nil {
		return err
	}
	// Keep relaying mail if the reader of the log goes away.
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	output := newProcessLog(e, s)
	defer output.writer.Flush()
	log := output.Logger
	spare := newSpareFiles(log)
	defer spare.close()
	for _, warning := range slices.Concat(s.SpellingWarnings(), reader.Warnings(s)) {
		log.Warn(warning)
	}
	if err := s.CheckSpelling(); err != nil { // it may explain why the start fails
		log.Error("a setting is misspelt", "err", display.OneLine(err))
	}
	alerts, err := alertSettings(s)
	if err != nil {
		return err
	}
	var up *liveRelay // nil until the relay has started
	alarm := newStartAlarm(s, alerts, log)
	defer func() {
		if up == nil && err != nil && !errors.Is(err, storage.ErrConfigRestored) {
			alarm.failStart(ctx, s.StoreDir, err)
		}
	}()
	if err := checkPlatform(s, log); err != nil {
		return err
	}
	tcp, err := newAdminServer(s, log)
	if err != nil {
		return err
	}
	cert, err := loadCertificate(s, log)
	if err != nil {
		return err
	}
	warnPublicURL(log, s.PublicURL)
	if warning := s.DatabaseWarning(); warning != "" {
		log.Warn(warning)
	}
	for _, warning := range s.CheckRecovery() {
		log.Warn("the relay cannot recover automatically if its volume is lost", "why", warning)
	}
	options := server.FrontOptions{PathPrefix: pathPrefix(s.PublicURL), Trust: server.TrustMode(s.TrustProxy), Log: log}
	st := &starter{streams: e, settings: s, configured: s, reader: reader, hangups: hangups, alerts: alerts, alarm: alarm, log: log, output: output, spare: spare,
		adminServer: tcp, cert: cert, hooks: newMetricsHooks(s, output), process: p}
	if plan := p.confirmed.Load(); plan != nil {
		st.inherit(plan.relay)
	}
	var startWait <-chan struct{}
	if storage.Locate(s).Shared() {
		var remove func()
		st.settings, remove = replicaFolder(s, log)
		defer remove()
		waiting, end := context.WithTimeout(ctx, replicaStartWait)
		defer end()
		options.Linger, startWait, st.endStartWait = replicaLinger, waiting.Done(), end
	}
	st.front = server.NewFront(options)
	st.memory = st.applyMemory(s.Memory)
	tcp.setMetricsHandler(st.hooks.adminHandler())
	l, err := listenEarly(st.settings)
	if err != nil {
		return err
	}
	if l != nil {
		st.address = l.Addr().String()
	}
	ctx, st.stop = context.WithCancel(ctx)
	defer st.stop()
	g, ctx := errgroup.WithContext(ctx)
	if l != nil {
		g.Go(func() error {
			if startWait != nil {
				<-startWait
			}
			return st.serveFront(ctx, l)
		})
	}
	g.Go(func() (err error) {
		stop := cmdutil.WarnOnHangup(log, "reload deferred until the store is open")
		up, err = st.startWithRetries(ctx)
		stop()
		if err != nil || up == nil {
			st.acceptConnections()
			return err
		}
		if file, ok := up.store.(*sqlite.Store); ok {
			g.Go(func() error { return file.WaitForFailure(ctx) })
		}
		return up.run(ctx, l)
	})
	err = g.Wait()
	if up != nil { // all requests have finished by now
		p.restores.Stop()
		if err == nil {
			up.recordStop()
		} else {
			up.alertFailure(context.WithoutCancel(ctx), err)
		}
		flushBucket(up.admin, log)
		err = errors.Join(err, up.projector.Close(), up.store.Close())
	}
	if err == nil {
		log.Info("stopped")
	}
	return err
}

// listenEarly binds the port before the store is opened. It returns a nil listener if the
// port may be held by the previous relay on this store, whose exit the start will wait for.
func listenEarly(s config.Settings) (net.Listener, error) {
	l, err := listen(s)
	if heldByPredecessor(s, err) {
		return nil, nil
	}
	return l, err
}

// heldByPredecessor reports whether an address that is in use may belong to the relay
// that still has the store's lock.
func heldByPredecessor(s config.Settings, err error) bool {
	return errors.Is(err, syscall.EADDRINUSE) && storage.Locate(s).MayBeLocked()
}

// listen binds the relay's port. An IPv4 address uses "tcp4", because with "tcp" 0.0.0.0
// would include IPv6. The address :: means all available addresses, because many containers
// have no IPv6.
func listen(s config.Settings) (net.Listener, error) {
	network, host := "tcp", s.Bind
	if a, err := netip.ParseAddr(s.Bind); err == nil && a.Is4() {
		network = "tcp4"
	} else if err == nil && a == netip.IPv6Unspecified() {
		host = ""
	}
	l, err := net.Listen(network, net.JoinHostPort(host, strconv.Itoa(s.Port)))
	if err != nil {
		return nil, cmdutil.AddressError(err, "--port or --bind")
	}
	return l, nil
}

// printStartup prints the addresses, the store and the key. A failed write, as to a full
// disk, does not stop the relay.
func (lr *liveRelay) printStartup(addr net.Addr) {
	s, in, log, source, adminURL := lr.settings, lr.info, lr.log, lr.keySource, lr.adminServer.addressText()
	where := s.StoreName()
	if lr.shared != nil {
		where += ", replica " + replicaName(lr.address)
	}
	if s.LogFormat == "json" {
		log.Info("serving", "address", addr.String(), "scheme", s.Scheme(), "store", where, "epoch", in.Epoch,
			"fingerprint", in.Key.Fingerprint(), "key_source", source, "version", cmdutil.Version)
		if s.Accounts.Hosted() {
			log.Info("enrolment requires an account token", "issuer", s.Accounts.Issuer, "audience", s.PublicURL)
		}
		if adminURL != "" {
			log.Info("admin API listening", "address", adminURL)
		}
		return
	}
	if adminURL != "" {
		adminURL = "desk         " + adminURL + "\n"
	}
	accounts := ""
	if s.Accounts.Hosted() {
		accounts = fmt.Sprintf("accounts     issuer %s, audience %s\n", s.Accounts.Issuer, s.PublicURL)
	}
	if _, err := fmt.Fprintf(cmdutil.NewLogWriter(lr.streams.Out), "agentmbx relay %s\nlistening on %s://%s\n%sstore        %s\nepoch        %s\nrelay key    %s (from %s)\n%s",
		cmdutil.Version, s.Scheme(), addr, adminURL, where, in.Epoch, in.Key.Fingerprint(), source, accounts); err != nil {
		log.Warn("cannot print the start-up lines to stdout; the relay is serving anyway", "address", addr.String(), "err", err)
	}
}

// pathPrefix returns the escaped path of the relay's public URL.
func pathPrefix(publicURL string) string {
	u, err := url.Parse(publicURL)
	if err != nil {
		return ""
	}
	return u.EscapedPath()
}

// warnPublicURL logs a public URL that hosts would refuse. The relay still
// starts, because hosts may reach it at another URL.
func warnPublicURL(log *slog.Logger, publicURL string) {
	if _, err := host.ParseRelayURL(publicURL); publicURL != "" && err != nil {
		log.Warn("hosts cannot use the public URL; correct MBX_RELAY_PUBLIC_URL", "err", err)
	}
}

// restartDelay is the wait before a relay restarts itself, like the unit's RestartSec.
const restartDelay = 5 * time.Second

// restartProcess replaces this process with a new relay after a failure, because a platform
// gives up after a few exits. Nothing of the failed relay remains in memory, as a failed sync
// requires. It returns only if ctx ends or the program cannot be executed.
func restartProcess(ctx context.Context, e cmdutil.Streams, reader *config.Reader, environment []string, failure error) error {
	s, _ := reader.ReadAll() // only for the log's format; the next process reports any error
	output := newProcessLog(e, s)
	output.Error("the relay has failed and will restart", "err", display.OneLine(failure), "in", restartDelay.String())
	output.writer.Flush()
	if backoff.Sleep(ctx, restartDelay) != nil {
		return failure
	}
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, environment)
	}
	return errors.Join(failure, fmt.Errorf("restart: %w", err))
}

// loadCertificate returns the certificate of the mail port, or nil for plain HTTP.
func loadCertificate(s config.Settings, log *slog.Logger) (*netutil.CertPair, error) {
	if s.TLSCert == "" && s.TLSKey == "" {
		return nil, nil
	}
	if s.TLSCert == "" || s.TLSKey == "" {
		return nil, errkind.Usage(errors.New("only one of MBX_RELAY_TLS_CERT and MBX_RELAY_TLS_KEY is set: set both or neither"))
	}
	cert, err := netutil.LoadCertPair(s.TLSCert, s.TLSKey, log, time.Now)
	if err != nil {
		return nil, errkind.Usage(fmt.Errorf("MBX_RELAY_TLS_CERT and MBX_RELAY_TLS_KEY: %w", err))
	}
	return cert, nil
}

// serveFront serves the mail port until ctx ends.
func (s *starter) serveFront(ctx context.Context, l net.Listener) error {
	l = s.spare.watchMail(l)
	if s.cert != nil {
		l = tls.NewListener(l, s.cert.Config())
	}
	return s.front.Serve(ctx, l)
}
