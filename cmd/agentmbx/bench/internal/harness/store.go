package harness

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// openStore creates a relay's key and store in dir.
func openStore(ctx context.Context, dir string) (wire.PrivateKey, *sqlite.Store, error) {
	key, _, err := relay.LoadKey(dir, "", false)
	if err != nil {
		return key, nil, err
	}
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Key: key.Public()})
	return key, st, err
}

// createFullStore creates a store with many hosts, each with queued items from four
// senders. It inserts in key order, which is minutes faster than random order.
func (b *bench) createFullStore(ctx context.Context, dir string) (err error) {
	_, st, err := openStore(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	keys := make([]wire.PublicKey, b.storedHosts)
	for i := range keys {
		_, _ = rand.Read(keys[i][:]) // never fails; these hosts sign nothing
	}
	slices.SortFunc(keys, func(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	now := time.Now().UTC().Truncate(time.Millisecond)
	err = insertAll(ctx, st, len(keys), func(tx store.Tx, i int) error {
		return tx.PutEnrolment(store.Enrolment{Key: keys[i], Name: fmt.Sprint("host-", i), AuthorizedBy: "host-key", EnrolledAt: now})
	})
	if err != nil {
		return err
	}
	err = insertAll(ctx, st, b.storedItems, func(tx store.Tx, i int) error {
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

// insertAll calls insert for 0 to n-1, with 1,000 calls per transaction.
func insertAll(ctx context.Context, st *sqlite.Store, n int, insert func(tx store.Tx, i int) error) (err error) {
	const step = 1000
	for first := 0; first < n && err == nil; first += step {
		err = st.Update(ctx, func(tx store.Tx) (err error) {
			for i := first; i < min(first+step, n) && err == nil; i++ {
				err = insert(tx, i)
			}
			return err
		})
	}
	return err
}
