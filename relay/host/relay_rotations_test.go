package host

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	rotatePath = "/v2/relay/rotate"
	callRotate = "POST " + rotatePath
)

func allowManyRotations(l *relay.Limits) { l.RotationsPerDay = 1000 }

// rotateAndTick rotates h's key n times, sends the relay the rotations, and returns the former keys.
func (h *testHost) rotateAndTick(n int) (former []wire.PublicKey) {
	for range n {
		former = append(former, h.Key())
		h.rotateTimes(1)
	}
	h.tick()
	return former
}

// backupForNewVolume returns a function that restores the store as it is now, with nothing to merge.
func (r *testRelay) backupForNewVolume() (restore func()) {
	file := filepath.Join(r.w.t.TempDir(), "backup.db")
	r.backup(file)
	return func() {
		r.Stop()
		r.Dir = r.w.t.TempDir()
		r.restoreFile(file)
		r.Start()
	}
}

func TestRestoreResendsOnlyMissingRotations(t *testing.T) {
	for _, tt := range []struct{ stored, missing, requests int }{
		{4, 0, 0},
		{52, 0, 0}, // more than a page of a lookup
		{4, 1, 1},
		{4, 3, 5}, // the search tries the newest two first
		{0, 2, 3},
	} {
		t.Run(fmt.Sprintf("%d of %d", tt.missing, tt.stored+tt.missing), func(t *testing.T) {
			storetest.SkipUnlessQuick(t, tt.stored == 4)
			w := newWorld(t, allowManyRotations)
			alpha, beta := relayOnlyPair(w)
			former := beta.rotateAndTick(tt.stored)
			runRounds(alpha, beta)
			waiting := alpha.sendByRelay(beta, "in the backup")
			restore := w.relay.backupForNewVolume()
			w.relay.on(http.MethodGet, itemsPath, requestLost)
			former = append(former, beta.rotateAndTick(tt.missing)...)
			restore()
			calls := w.relay.listen(nil)

			runRounds(beta)
			testkit.Equal(t, "rotation requests", calls.count(callRotate), tt.requests)
			testkit.Equal(t, "enrolments", calls.count("POST /v1/relay/enrol"), 0)
			testkit.Equal(t, "copies of the mail in the backup", beta.copiesOf(waiting), 1)
			testkit.Equal(t, "rotations left to check", beta.queryValue[int]("SELECT count(*) FROM rotations WHERE relay <> ?", w.relay.url), 0)
			w.relay.revokeKey(former[0])
			testkit.Equal(t, "the current key is live after the first is revoked", w.relay.live(beta.Key()), false)
		})
	}
}

// The search resumes where it stopped, whichever request or response is lost.
func TestRotationSearchSurvivesAnInterruption(t *testing.T) {
	for name, lose := range map[string]func(http.ResponseWriter, *http.Request, http.Handler){"request": requestLost, "response": responseLost} {
		for lost := 1; lost <= 5; lost++ {
			t.Run(fmt.Sprint(name, " ", lost), func(t *testing.T) {
				storetest.SkipUnlessQuick(t, lost == 3)
				w := newWorld(t)
				h := w.host("laptop")
				h.tick()
				former := h.rotateAndTick(2)
				restore := w.relay.backupForNewVolume()
				former = append(former, h.rotateAndTick(3)...)
				restore()
				requests := 0
				w.relay.on(http.MethodPost, rotatePath, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
					if requests++; requests == lost {
						lose(out, in, relay)
					} else {
						relay.ServeHTTP(out, in)
					}
				})
				h.runOnce()
				h.runOnce()
				testkit.Equal(t, "rotation requests", requests, 6)
				for i, key := range former {
					testkit.Equal(t, fmt.Sprint("former key ", i, " is live"), w.relay.live(key), false)
				}
				h.wantHealthy()
			})
		}
	}
}

func TestRestoreOfAFormerKeyBesideTheCurrentOne(t *testing.T) {
	w := newWorld(t)
	h := w.host("laptop")
	h.tick()
	w.relay.on(http.MethodPost, rotatePath, refusing(http.StatusBadRequest, `{"code":"DENIED"}`))
	former := h.rotateAndTick(2)
	testkit.Equal(t, "both keys are live", w.relay.live(former[0]) && w.relay.live(h.Key()), true)
	restore := w.relay.backupForNewVolume()
	w.relay.intercept(nil)
	h.runOnce()
	restore()

	h.runOnce()
	testkit.Equal(t, "a former key is live", w.relay.live(former[0]) || w.relay.live(former[1]), false)
	h.wantHealthy()
}

// An outage that starts a new epoch also outlasts the hosts' tokens.
func TestExpiredSessionResendsNoRotation(t *testing.T) {
	w := newHosted(t)
	m := w.member("laptop")
	m.tick()
	m.rotateAndTick(3)
	w.clock.Advance(time.Hour)
	w.relay.newEpoch()
	m.issueToken(nil)
	calls := w.relay.listen(nil)
	testkit.Equal(t, "state", m.tick().Relay.State, "ok")
	testkit.Equal(t, "rotation requests", calls.count(callRotate), 0)
}
