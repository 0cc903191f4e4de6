package sqlite

//test:file core

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// keyState is what a relay may cache about a key, with the versions that cover it.
type keyState struct {
	host, queue               string
	hostVersion, queueVersion uint64
}

func readKeyState(t *testing.T, s *Store, key wire.PublicKey) (state keyState) {
	var hostStable, queueStable bool
	state.hostVersion, hostStable = s.VersionOfHost(key)
	state.queueVersion, queueStable = s.VersionOfQueue(key)
	testkit.Equal(t, "stable between transactions", hostStable && queueStable, true)
	testkit.NoError(t, s.View(t.Context(), func(v store.Reader) error {
		r := v.(hostReader)
		in, err := r.Info()
		state.host = fmt.Sprintln(in.Epoch, fmt.Sprint(r.Enrolment(key)), fmt.Sprint(r.SenderList(key)),
			fmt.Sprint(r.Policy("quota", key.String())), fmt.Sprint(r.Denied(key.Fingerprint(), "client", faultTime)))
		for _, other := range cacheKeys {
			e, _ := r.Enrolment(other)
			state.host += fmt.Sprintln(e.RevokedAt, fmt.Sprint(r.CurrentKey(other)))
		}
		state.queue = state.host + fmt.Sprint(r.Head(key))
		return err
	}))
	return state
}

func TestVersionsOfAKeyFollowItsState(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(storetest.Seed(t), 0))
	for range 4 {
		s := openVersionedWithoutWriter(t, testOptions(t.TempDir()))
		last := map[wire.PublicKey]keyState{}
		for step := range 40 {
			write := randomWrite(rnd, fmt.Sprint(step))
			s.serveAll(func(x store.Tx) error { return write(txImpl(x)) })
			for _, key := range cacheKeys {
				now := readKeyState(t, s, key)
				was, known := last[key]
				if known && now.hostVersion == was.hostVersion && now.host != was.host {
					t.Fatalf("step %d: the host changed without its version: %s", step, storetest.FirstDifference(now.host, was.host))
				}
				if known && now.queueVersion == was.queueVersion && now.queue != was.queue {
					t.Fatalf("step %d: the queue changed without its version: %s", step, storetest.FirstDifference(now.queue, was.queue))
				}
				last[key] = now
			}
		}
	}
}

func TestFrequentWritesLeaveOtherKeysAlone(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	idle, busy := cacheKeys[0], cacheKeys[1]
	before := readKeyState(t, s, idle)
	mustUpdate(t, s, func(x *tables.Tx) error {
		_, errPrune := x.PruneDenials(faultTime, faultTime, 10)
		return errors.Join(errPrune, x.SetHeartbeat(time.Now()),
			x.PutEnrolment(store.Enrolment{Key: busy, Name: "busy", AuthorizedBy: "jwks", EnrolledAt: faultTime, SessionEnds: faultTime}),
			x.PutSenderList(store.SenderList{Target: busy, Senders: cacheKeys[:1], IAT: faultTime, Record: []byte("{}"), Sig: "sig"}),
			push(x, storetest.Mail(busy, busy, "mail", 100)))
	})
	testkit.Equal(t, "state of the idle key", readKeyState(t, s, idle), before)
}
