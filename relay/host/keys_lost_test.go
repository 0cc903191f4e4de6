package host

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rotateAndConfirm does what the rotate-key command does.
func (h *testHost) rotateAndConfirm() (warning string, err error) {
	testkit.Must(h.RotateKey(h.w.t.Context()))
	return h.ConfirmRotation(h.w.t.Context())
}

func (h *testHost) wantRotation() {
	h.w.t.Helper()
	if warning, err := h.rotateAndConfirm(); warning != "" || err != nil {
		h.w.t.Errorf("got %q, %v; want a confirmed rotation", warning, err)
	}
}

func (h *testHost) wantFailedRotation() {
	h.w.t.Helper()
	if warning, err := h.rotateAndConfirm(); !errors.Is(err, errIdentityLost) {
		h.w.t.Errorf("got %q, %v; want ErrIdentityLost", warning, err)
	}
}

func (h *testHost) wantIdentityKept() {
	h.w.t.Helper()
	testkit.Equal(h.w.t, "failed identity checks", len(checksOf(h.doctor(), LevelFail, "identity")), 0)
}

func (r *testRelay) revokeKey(key wire.PublicKey) {
	testkit.Must(r.Relay.RevokeHost(r.w.t.Context(), key, approver))
}

// imitateRelease removes from the relay's responses what an earlier release did not send.
func (w *world) imitateRelease(version string) {
	if version == "current" {
		return
	}
	w.newProxy().setHooks(nil, func(c *proxiedCall) {
		c.editJSON(func(m map[string]any) {
			if m["code"] == "NOT_ENROLLED" || m["code"] == "REVOKED" {
				delete(m, "reason")
			}
			if c.call == callInfo {
				m["version"] = version
			}
			if isOlderRelease(version, "0.8.0") {
				delete(m, "revoked")
			}
			if isOlderRelease(version, "0.7.0") {
				delete(m, "features")
			}
		})
	})
}

var relayReleases = []string{"current", "0.8.0", "0.7.0", "0.6.0"}

func isOlderRelease(a, b string) bool {
	return slices.Index(relayReleases, a) > slices.Index(relayReleases, b)
}

func TestLostKeyFailsDoctor(t *testing.T) {
	rotate := func(_ *world, _, other *testHost) { other.wantRotation() }
	for _, tt := range []struct {
		name    string
		lose    func(w *world, own, other *testHost)
		problem string
	}{
		{"rotated", rotate, "another copy of this home rotated"},
		{"rotated twice", func(_ *world, _, other *testHost) { other.wantRotation(); other.wantRotation() }, "another copy of this home rotated"},
		{"rotated, then revoked", func(w *world, own, other *testHost) {
			other.wantRotation()
			w.relay.revokeKey(own.Key())
		}, "another copy of this home rotated"},
		{"rotated, and noticed before the rotation", func(w *world, own, other *testHost) {
			other.wantRotation()
			own.runOnce()
			hasCheck(w.t, own.doctor(), LevelFail, "identity")
		}, "another copy of this home rotated"},
		{"revoked", func(w *world, own, _ *testHost) { w.relay.revokeKey(own.Key()) }, "operator revoked"},
	} {
		for _, release := range relayReleases {
			t.Run(tt.name+"/"+release, func(t *testing.T) {
				storetest.SkipUnlessQuick(t, release == "current" || tt.name == "rotated")
				w := newWorld(t)
				w.imitateRelease(release)
				own := w.host("laptop")
				own.runOnce()
				first := own.Key()
				tt.lose(w, own, own.clone())

				own.wantFailedRotation()
				own.wantFailedRotation()
				w.clock.Advance(90 * simDay)
				w.relay.newEpoch()
				own.runOnce()
				hasCheck(t, own.doctor(), LevelFail, "identity", first.Fingerprint(), "peers remove laptop")
				if release == "current" || release == "0.8.0" {
					hasCheck(t, own.doctor(), LevelFail, "identity", tt.problem)
				}
				if release == "current" {
					testkit.Equal(t, "alerts", len(own.alerts("owner")), 1)
				}

				testkit.NoError(t, own.ClearClone(t.Context()))
				w.relay.newEpoch() // the host checks its rotations again
				own.runOnce()
				own.wantRotation()
				own.wantHealthy()
			})
		}
	}
}

func TestHarmlessRefusalsOfARotation(t *testing.T) {
	for name, prepare := range map[string]func(w *world, h *testHost){
		"never enrolled": func(*world, *testHost) {},
		"response lost": func(w *world, h *testHost) {
			h.runOnce()
			testkit.Must(h.RotateKey(w.t.Context()))
			testkit.Must(w.relay.Relay.Rotate(w.t.Context(), h.records()[0]))
		},
		"response to the last rotation lost": func(w *world, h *testHost) {
			h.runOnce()
			testkit.Must(h.RotateKey(w.t.Context()))
			testkit.Must(w.relay.Relay.Rotate(w.t.Context(), h.records()[0]))
			h.runOnce()
		},
		"new epoch": func(w *world, h *testHost) {
			h.runOnce()
			h.wantRotation()
			w.relay.newEpoch()
		},
		"store lost": func(w *world, h *testHost) {
			h.runOnce()
			h.wantRotation()
			w.relay.wipe()
		},
		"forgotten": func(w *world, h *testHost) {
			h.runOnce()
			testkit.Must(w.relay.Relay.ForgetHosts(w.t.Context(), []wire.PublicKey{h.Key()}, time.Time{}, approver))
		},
	} {
		for _, release := range relayReleases {
			if name == "forgotten" && isOlderRelease(release, "0.8.0") { // these cannot distinguish it from a revocation
				continue
			}
			t.Run(name+"/"+release, func(t *testing.T) {
				storetest.SkipUnlessQuick(t, release == "current" || name == "response lost")
				w := newWorld(t)
				w.imitateRelease(release)
				h := w.host("laptop")
				prepare(w, h)
				h.wantRotation()
				h.runOnce()
				h.wantHealthy()
				testkit.Equal(t, "alerts", len(h.alerts("owner")), 0)
			})
		}
	}
}

// The new key cannot enrol, so it cannot look up the state of the old one.
func TestLostKeyIsFoundWithoutApproval(t *testing.T) {
	for _, release := range relayReleases {
		t.Run(release, func(t *testing.T) {
			w := newApprovalWorld(t)
			w.imitateRelease(release)
			own := w.host("laptop")
			w.relay.approve(own)
			own.runOnce()
			own.clone().wantRotation()
			own.wantFailedRotation()
		})
	}
}

func TestDaemonFindsALostKeyLater(t *testing.T) {
	for name, change := range map[string]func(w *world, other *testHost){
		"same store": func(_ *world, other *testHost) { other.wantRotation() },
		"restored store": func(w *world, other *testHost) {
			file := filepath.Join(w.t.TempDir(), "backup.db")
			w.relay.backup(file)
			other.wantRotation()
			w.relay.Stop()
			w.relay.restoreFile(file)
			w.relay.Start()
		},
		"a store that never knew the key": func(w *world, other *testHost) {
			w.relay.wipe()
			other.wantRotation()
		},
	} {
		for _, release := range []string{"current", "0.8.0", "0.7.0"} {
			t.Run(name+"/"+release, func(t *testing.T) {
				storetest.SkipUnlessQuick(t, release == "current" || name == "same store")
				w := newWorld(t)
				w.imitateRelease(release)
				own := w.host("laptop")
				own.runOnce()
				other := own.clone()
				w.relay.Stop()
				testkit.Contains(t, "warning", testkit.Must(own.rotateAndConfirm()), "has not accepted the new key yet")
				w.relay.Start()
				change(w, other)
				own.runOnce()
				hasCheck(t, own.doctor(), LevelFail, "identity", "another copy of this home rotated")
				other.runOnce()
				other.wantHealthy()
			})
		}
	}
}

// A rollback lets the other copy repeat a race that it had lost.
func TestLostKeyAfterARollback(t *testing.T) {
	w := newWorld(t)
	own := w.host("laptop")
	own.runOnce()
	other, rollBack := own.clone(), w.relay.snapshot()
	own.wantRotation()
	other.wantFailedRotation()
	rollBack()
	w.relay.newEpoch()
	other.runOnce()
	own.runOnce()
	hasCheck(t, own.doctor(), LevelFail, "identity", "another copy")
	hasCheck(t, other.doctor(), LevelFail, "identity", "another copy") // peers may have followed either key
}

func TestRestoringTheNewestKeysEndsTheLoss(t *testing.T) {
	for name, rotates := range map[string]bool{"with the old key": false, "after its own rotation": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			peer, own := relayOnlyPair(w)
			other := own.clone()
			other.wantRotation()
			own.runOnce()
			if rotates {
				own.wantFailedRotation()
			}
			hasCheck(t, own.doctor(), LevelFail, "identity", "restore its keys.json")

			keys := testkit.Must(os.ReadFile(filepath.Join(other.opts.Home, hostdir.KeysFile)))
			testkit.NoError(t, os.WriteFile(filepath.Join(own.opts.Home, hostdir.KeysFile), keys, 0o600))
			w.clock.Advance(time.Minute) // the backoff after the refusal
			own.runOnce()
			there, back := peer.send(own, "there"), own.send(peer, "back")
			runRounds(peer, own)
			wantConfirmedOnce(peer, own, there)
			wantConfirmedOnce(own, peer, back)
			own.wantHealthy()
			testkit.Equal(t, "rotations", own.count("rotations"), 1)
		})
	}
}

func TestRevocationConcernsOnlyItsRelay(t *testing.T) {
	w := newWorld(t)
	h := w.host("laptop")
	h.runOnce()
	w.relay.revokeKey(h.Key())
	h.runOnce()
	hasCheck(t, h.doctor(), LevelFail, "identity", "operator revoked")
	h.opts.RelayURL = newTestRelay(w, openLimits()).url
	h.runOnce()
	h.wantHealthy()
}

// rotate-key retires the key that a daemon in the middle of a pass still uses.
func TestOwnRotationDuringAPassIsNoLoss(t *testing.T) {
	w := newWorld(t)
	daemon := w.host("laptop")
	daemon.runOnce()
	command := daemon.openOlderCommand()
	w.relay.on(http.MethodGet, strings.TrimPrefix(callInfo, "GET "), func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		w.relay.intercept(nil)
		command.wantRotation()
		relay.ServeHTTP(out, in)
	})
	daemon.tick()
	testkit.Equal(t, "state at the next tick", daemon.tick().Relay.State, "ok")
	daemon.wantIdentityKept()
	testkit.Equal(t, "alerts", len(daemon.alerts("owner")), 0)
}

func TestProxy404DoesNotEndARotation(t *testing.T) {
	w := newWorld(t)
	h := w.host("laptop")
	h.runOnce()
	old := h.Key()
	w.relay.on(http.MethodPost, "/v2/relay/rotate", refusing(http.StatusNotFound, "no such application"))
	testkit.Contains(t, "warning", testkit.Must(h.rotateAndConfirm()), "404")
	w.relay.intercept(nil)
	h.runOnce()
	testkit.Equal(t, "the old key is live", w.relay.live(old), false)
	h.wantHealthy()
}
