package relay_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newTmpfsRig returns a rig on a real 16 MiB file system.
func newTmpfsRig(t *testing.T) *rig {
	dir := testkit.SmallVolume(t, 16)
	return newRig(t, func(s *setup) { s.Dir, s.Free = dir, safefile.Space })
}

// Removing small items writes about as many bytes as they hold, which exceeds the free space.
//
//test:slow
func TestRemovingSmallItemsFromAFullDisk(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, by string
		most     int64
	}{
		{"ack", "ack", 1 << 20}, {"ack before the disk is low", "ack", 2000}, {"v1 ack", "v1", 1 << 20}, {"expiry", "sweep", 1 << 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTmpfsRig(t)
			a, b := r.Enrol("alpha"), r.Enrol("beta")
			n := int64(0)
			for ; n < c.most; n += 20 {
				err := r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
					for i := n; i < n+20 && err == nil; i++ {
						it := storetest.Mail(b.Pub(), a.Pub(), fmt.Sprint("m", i), 3500)
						it.AcceptedAt, it.ExpiresAt = t0, t0.Add(time.Second)
						_, err = tx.Insert(it)
					}
					return err
				})
				if errors.Is(err, store.ErrFull) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
			}
			switch c.by {
			case "ack":
				if got := r.ack(b, n); got.Deleted != n || got.AckedThrough != n {
					t.Errorf("got %+v; want all %d items acked", got, n)
				}
			case "v1":
				if err := r.Relay.AckV1(t.Context(), r.caller(b), float64(n)); err != nil {
					t.Fatal(err)
				}
			case "sweep":
				r.Clock.Advance(time.Minute)
				if got := r.sweep(); got.Expired.Envelopes != n {
					t.Errorf("got %+v; want all %d items expired", got, n)
				}
			}
			if err := r.Store.Maintain(t.Context()); err != nil {
				t.Fatal(err)
			}
			r.pushed(a, relaytest.Mail(a, b), relay.StatusAccepted)
		})
	}
}
