package relay_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// BenchmarkLookUpPeers measures the requests with which an idle host asks about nine peers, on a
// store of 10,000 hosts that have rotated 12 times each.
func BenchmarkLookUpPeers(b *testing.B) {
	const hosts, rotations, peers = 10_000, 12, 9
	key := func(host, n int) wire.PublicKey { return storetest.Key(fmt.Sprint(host, "-", n)) }
	r := relaytest.New(b)
	r.Start()
	for n := range rotations + 1 {
		at := relaytest.T0.Add(time.Duration(n) * time.Hour)
		testkit.NoError(b, r.Store.Update(b.Context(), func(tx store.Tx) (err error) {
			for host := 0; host < hosts && err == nil; host++ {
				if name := fmt.Sprint("host", host); n == 0 {
					err = tx.PutEnrolment(store.Enrolment{Key: key(host, 0), Name: name, AuthorizedBy: "test", EnrolledAt: at})
				} else {
					_, err = tx.Rotate(store.Rotation{Old: key(host, n-1), New: key(host, n), Name: name, Record: make([]byte, 450), At: at})
				}
			}
			return err
		}))
	}
	type lookup struct{ keys, former []wire.PublicKey }
	lookups := make([]lookup, 1000)
	for i := range lookups {
		for range peers {
			host := rand.IntN(hosts)
			lookups[i].keys = append(lookups[i].keys, key(host, rotations))
			for n := range rotations {
				lookups[i].former = append(lookups[i].former, key(host, n))
			}
		}
	}
	for i := 0; b.Loop(); i++ {
		l := lookups[i%len(lookups)]
		if got, err := r.Relay.LookUpPeers(b.Context(), l.keys, l.former); err != nil || len(got.Records)+len(got.Revoked) > 0 {
			b.Fatalf("got %d records, %d revoked keys and %v; want none", len(got.Records), len(got.Revoked), err)
		}
	}
}
