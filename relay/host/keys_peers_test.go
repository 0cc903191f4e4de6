package host

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRotationOverTheRelayAlone(t *testing.T) {
	for _, c := range []struct {
		name      string
		rotations int
		wipe      bool
	}{{"once", 1, false}, {"60 times", 60, false}, {"the relay has lost the records", 3, true}} {
		t.Run(c.name, func(t *testing.T) {
			storetest.SkipUnlessQuick(t, c.rotations < 60)
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			var fromBeta []string
			for range c.rotations {
				w.clock.Advance(2 * time.Hour)
				testkit.Must(beta.RotateKey(t.Context()))
				if len(fromBeta) < 3 { // signed by keys that alpha never pins
					fromBeta = append(fromBeta, beta.send(alpha, "back"))
				}
				beta.tick()
			}
			testkit.Must(alpha.RotateKey(t.Context()))
			if c.wipe {
				w.relay.wipe()
			}
			sent := alpha.send(beta, "there")
			runRounds(alpha, beta)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, sent)
			wantConfirmedOnce(beta, alpha, fromBeta...)
			testkit.Equal(t, "in quarantine", alpha.count("quarantine")+beta.count("quarantine"), 0)
			alpha.wantHealthy()
			beta.wantHealthy()
		})
	}
}

func TestQuarantineIsReleasedWhenTheChainArrives(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	var msgs []string
	for range 2 {
		testkit.Must(beta.RotateKey(t.Context()))
		w.clock.Advance(time.Second)
		msgs = append(msgs, beta.sendByRelay(alpha, "hello"))
	}
	alpha.relay.peers.lookedUp = w.clock.Now()
	testkit.Equal(t, "quarantined", alpha.tick().Relay.Quarantined, 2)
	testkit.Equal(t, "released by the next tick", alpha.tick().Retried, 2)
	runRounds(alpha, beta)
	wantConfirmedOnce(beta, alpha, msgs...)
	noCheck(t, beta.doctor(), LevelInfo, "rotation")
}

func TestRelayCannotForgeARotation(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	old, next := testkit.Must(hostdir.NewKeyring()), testkit.Must(hostdir.NewKeyring())
	other := wire.MakeRotation(old.Key, next.Key, "beta", next.Enc.Public(), w.clock.Now())
	forged := bytes.ReplaceAll(other, []byte(old.Key.Public().String()), []byte(beta.Key().String()))
	var requests atomic.Int64
	w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if !strings.Contains(in.URL.Path, "rotations") {
			return false
		}
		requests.Add(1)
		fmt.Fprintf(out, `{"rotations":[%s,%s],"more":true}`, other, forged)
		return true
	})
	w.clock.Advance(rotationLookupInterval)
	alpha.tick()
	testkit.Equal(t, "requests", requests.Load(), maxLookUps)
	testkit.Equal(t, "pinned key", testkit.Must(alpha.Peers(t.Context()))[0].Key, beta.Key())
}

//test:slow
func TestRestoredPeerCatchesUpOverTheLAN(t *testing.T) {
	for _, known := range []int{0, 2} {
		t.Run(fmt.Sprint(known, " rotations known"), func(t *testing.T) {
			storetest.SkipUnlessQuick(t, known == 2)
			w := newWorld(t)
			w.relay = nil
			alpha, beta := w.pairedHosts(true)
			for range known {
				testkit.Must(beta.RotateKey(t.Context()))
			}
			beta.tick()
			restore := alpha.snapshot()
			for range lan.MaxRotations + 5 {
				testkit.Must(beta.RotateKey(t.Context()))
			}
			beta.tick()
			restore()
			sent := alpha.send(beta, "there") // beta has nothing of its own to send
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, sent)
			testkit.Equal(t, "rotations pending", beta.count("rotation_peers"), 0)
		})
	}
}

func TestRotationLimitIsReportedAndPasses(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.RotationsPerDay = 2 })
	alpha, beta := relayOnlyPair(w)
	testkit.Equal(t, "first warning", testkit.Must(alpha.RotateKey(t.Context())).Warning, "")
	for range 2 {
		testkit.Contains(t, "warning", testkit.Must(alpha.RotateKey(t.Context())).Warning, "the relay allows 2")
	}
	msg := alpha.send(beta, "hello")
	runRounds(alpha, beta)
	testkit.Contains(t, "cause", alpha.firstRoute(msg).Error, "ROTATION_LIMIT")
	hasCheck(t, alpha.doctor(), LevelFail, "relay", "MBX_RELAY_LIMIT_ROTATIONS_PER_DAY")
	w.clock.Advance(24 * time.Hour)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	alpha.wantHealthy()
}

func TestRelayCopiedBackFromBeforeARotation(t *testing.T) {
	for name, away := range map[string]time.Duration{"valid token": 0, "expired token": time.Hour} {
		t.Run(name, func(t *testing.T) {
			w := newHosted(t)
			alpha := w.member("alpha")
			alpha.tick()
			old, restore := alpha.Key(), w.relay.snapshot()
			testkit.Must(alpha.RotateKey(t.Context()))
			alpha.tick()
			restore()
			w.clock.Advance(away)
			alpha.issueToken(nil)
			runRounds(alpha.testHost)
			testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
			testkit.Equal(t, "the old key is live", w.relay.live(old), false)
		})
	}
}

func TestRotationAtAnOlderRelayIsReported(t *testing.T) {
	w := newWorld(t)
	older := w.hideFeatures()
	alpha, beta := relayOnlyPair(w)
	testkit.Contains(t, "warning", testkit.Must(alpha.RotateKey(t.Context())).Warning, "too old")
	msg := alpha.send(beta, "hello")
	runRounds(alpha, beta)
	hasCheck(t, alpha.doctor(), LevelFail, "sending", "one LAN")
	hasCheck(t, beta.doctor(), LevelFail, "receiving", "one LAN")
	older.clearHooks()
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	alpha.wantHealthy()
	beta.wantHealthy()
}

func TestRotationsWhileTheRelayRanEmpty(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	file, first := filepath.Join(t.TempDir(), "backup.db"), beta.Key()
	w.relay.backup(file)
	w.relay.wipe()
	testkit.Must(beta.RotateKey(t.Context()))
	for range 2 { // the relay records only the last of the three rotations
		testkit.Must(beta.RotateKey(t.Context()))
		beta.tick()
	}
	w.relay.Stop()
	w.relay.restoreFile(file)
	w.relay.Start()
	testkit.Equal(t, "the first key is live", w.relay.live(first), false)
	sent, reply := alpha.send(beta, "there"), beta.send(alpha, "back")
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, sent)
	wantConfirmedOnce(beta, alpha, reply)
}

func TestRestoreMergesAChainWithAPublishedMiddle(t *testing.T) {
	w := newWorld(t)
	empty, enrolled := filepath.Join(t.TempDir(), "empty.db"), filepath.Join(t.TempDir(), "enrolled.db")
	w.relay.backup(empty)
	alpha, beta := relayOnlyPair(w)
	w.relay.backup(enrolled)
	for i, file := range []string{empty, enrolled} { // rotate once before the first restore, twice before the second
		for range i + 1 {
			testkit.Must(beta.RotateKey(t.Context()))
			beta.tick()
		}
		w.relay.Stop()
		w.relay.restoreFile(file)
		w.relay.Start()
	}
	msg := alpha.send(beta, "hello")
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
}
