package harness

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// createFullStore creates a store with many hosts, each with queued items from four
// senders. It inserts in key order, which is minutes faster than random order.
func (b *bench) createFullStore(ctx context.Context, dir string) (err error) {
	_, st, err := fleet.OpenStore(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	keys := make([]wire.PublicKey, b.storedHosts)
	for i := range keys {
		_, _ = rand.Read(keys[i][:]) // never fails; these hosts sign nothing
	}
	slices.SortFunc(keys, func(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	const step = 1000 // rows in a transaction
	now := time.Now().UTC().Truncate(time.Millisecond)
	err = fleet.InsertAll(ctx, st, len(keys), step, func(tx store.Tx, i int) error {
		return tx.PutEnrolment(store.Enrolment{Key: keys[i], Name: fmt.Sprint("host-", i), AuthorizedBy: "host-key", EnrolledAt: now})
	})
	if err != nil {
		return err
	}
	err = fleet.InsertAll(ctx, st, b.storedItems, step, func(tx store.Tx, i int) error {
		to := i / (b.storedItems / len(keys))
		_, id, w := b.mail.Next()
		_, err := tx.Insert(store.Item{
			Target: keys[to], Sender: keys[(to+1+i%4)%len(keys)], SenderHost: "host", Kind: store.KindEnvelope, ID: id,
			Wire: w, Hash: wire.Hash(w), Size: int64(len(w)), AcceptedAt: now, ExpiresAt: now.Add(14 * 24 * time.Hour),
		})
		return err
	})
	if err != nil {
		return err
	}
	return st.Maintain(ctx)
}
