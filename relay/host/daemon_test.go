package host

//test:file core

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (h *testHost) daemonStatus() DaemonStatus {
	return testkit.Must(h.DaemonStatus(context.Background()))
}

func TestDaemonOfAnotherVersionIsReported(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	alpha.opts.Version = "0.9.0"
	alpha.runOnce() // leaves a description, which must not be taken for the older daemon's
	older := testkit.Must(hostdir.LockDaemon(alpha.opts.Home))
	hasCheck(t, alpha.doctor(), LevelWarn, "daemon", "older", "restart")
	testkit.Must(alpha.NewPairLink(t.Context(), LinkOptions{Life: time.Hour}))
	hasCheck(t, alpha.doctor(), LevelFail, "daemon", "pairing links", "restart")
	testkit.Contains(t, "warning", alpha.daemonStatus().Version, "restart")
	testkit.NoError(t, older.Unlock())

	alpha.runDaemon()
	testkit.Equal(t, "after the restart", alpha.daemonStatus(), DaemonStatus{Runs: true})
	newer := alpha.opts
	newer.Version = "0.10.0"
	hasCheck(t, Doctor(t.Context(), newer), LevelWarn, "daemon", "0.9.0", "0.10.0")

	testkit.NoError(t, os.WriteFile(filepath.Join(alpha.opts.Home, hostdir.DaemonFile), []byte("{"), 0o600))
	testkit.Contains(t, "with a damaged description", alpha.daemonStatus().Version, "unknown")
}

// untrusting fails every request as a missing certificate authority does, until trusts is set.
type untrusting struct {
	trusts  atomic.Bool
	refused atomic.Int64
}

func (u *untrusting) RoundTrip(in *http.Request) (*http.Response, error) {
	if !u.trusts.Load() {
		u.refused.Add(1)
		return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
	}
	return http.DefaultTransport.RoundTrip(in)
}

func TestDaemonThatAloneCannotReachTheRelay(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	shell, network := alpha.opts, &untrusting{}
	var log bytes.Buffer
	alpha.opts.Transport, alpha.opts.Log = network, slog.New(slog.NewTextHandler(&log, nil))
	alpha.reopen()
	alpha.checkInterval = 10 * time.Millisecond
	t.Cleanup(func() { // after the daemon has stopped
		testkit.Equal(t, "failures logged", strings.Count(log.String(), "state=unreachable"), 1)
		testkit.Equal(t, "recoveries logged", strings.Count(log.String(), "state=ok"), 1)
	})
	alpha.runDaemon()
	testkit.WaitUntil(t, "several passes fail", func() bool { return network.refused.Load() > 3 })
	testkit.Contains(t, "warning", alpha.daemonStatus().Relay, "unreachable")
	hasCheck(t, DoctorOnline(t.Context(), shell), LevelFail, "relay", "this command reaches the relay", "environment")
	hasCheck(t, DoctorOnline(t.Context(), alpha.opts), LevelWarn, "relay", "does not trust")
	shell.RelayURL = "http://" + deadAddr
	hasCheck(t, Doctor(t.Context(), shell), LevelWarn, "daemon", "MBX_RELAY_URL", w.relay.url)

	network.trusts.Store(true)
	testkit.WaitUntil(t, "the warning ends", func() bool { return alpha.daemonStatus().Relay == "" })
}

func TestTakenLANPortStopsOnlyAHostThatNeedsIt(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	if err := alpha.Daemon(t.Context(), DaemonOptions{Listen: beta.addr}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("with a LAN peer: got %v; want the address in use", err)
	}
	alpha.sql("UPDATE peers SET addr = ''")
	alpha.runDaemonOn(beta.addr)
	msg := alpha.send(beta, "hello")
	testkit.WaitUntil(t, "the relay has the message", func() bool { return alpha.sentState(msg) == "relay-accepted" })
	hasCheck(t, alpha.doctor(), LevelInfo, "lan", "not listening")
	testkit.Contains(t, "warning", alpha.daemonStatus().LAN, "--lan-port")
	alpha.pin(beta, beta.addr)
	hasCheck(t, alpha.doctor(), LevelFail, "lan", "not listening")
}

func TestOpenGivesTheCauseThatDoctorGives(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	full := alpha.opts.doctorOptions()
	full.FreeBytes = func(string) (int64, error) { return 0, nil }
	symptom := &fs.PathError{Op: "open", Path: "host.db-shm", Err: syscall.EIO}
	testkit.Contains(t, "on a full disk", doctor.ExplainOpenError(full, symptom).Error(), "the disk is full")

	testkit.NoError(t, os.Remove(filepath.Join(alpha.opts.Home, hostdir.ConfigFile)))
	_, err := Open(t.Context(), alpha.opts)
	first := alpha.doctor().Checks[0]
	testkit.Equal(t, "without config.json", err.Error(), first.Text+": "+first.Fix)
	testkit.Equal(t, "matches ErrNoHome", errors.Is(err, ErrNoHome), true)
}
