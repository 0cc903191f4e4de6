// Package backuptest has the stores and child processes that the tests of the backup packages share.
package backuptest

import (
	"context"
	"crypto/sha256"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Key derives a key from label, so that every run and process gets the same one.
func Key(label string) wire.PrivateKey {
	sum := sha256.Sum256([]byte("backup test " + label))
	return testkit.Must(wire.ParsePrivateKey(wire.EncodeBase64(sum[:])))
}

// OpenStore opens or creates the store of the relay key in dir. The end of the test closes
// it, if it is still open. now may be nil.
func OpenStore(t testing.TB, dir string, key wire.PublicKey, now func() time.Time) *sqlite.Store {
	t.Helper()
	s, err := testdb.Open(context.Background(), sqlite.Options{Dir: dir, Key: key, Now: now, LockWait: testkit.Timeout, Free: smallDisk})
	testkit.Succeeds(t, "open the store", err)
	t.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, store.ErrClosed) {
			t.Errorf("close the store: %v", err)
		}
	})
	return s
}

// smallDisk keeps the reserve file small, and never fills.
func smallDisk(string) (free, size int64, err error) { return 1 << 40, 40 << 20, nil }

// Update runs fn in a transaction of s, and ends the test if that fails.
func Update(t testing.TB, s store.Store, fn func(tx store.Tx) error) {
	t.Helper()
	testkit.NoError(t, s.Update(t.Context(), fn))
}

// Enrol enrols a host. owner is the fingerprint of its owner, or "".
func Enrol(tx store.Tx, key wire.PublicKey, name, owner string, at time.Time) error {
	return tx.PutEnrolment(store.Enrolment{Key: key, Name: name, OwnerFP: owner, AuthorizedBy: "host-key", EnrolledAt: at})
}

// PublishEncKey stores a host's signed encryption key, in the forms of both protocol versions.
func PublishEncKey(tx store.Tx, key wire.PrivateKey, name string, enc wire.EncPublicKey, at time.Time) error {
	ad, sig := wire.MakeEncAd(key, name, enc, at, at.Add(wire.EncAdLifetime))
	if err := tx.PutEncAd(key.Public(), store.EncAd{Record: ad, Sig: sig, At: at}); err != nil {
		return err
	}
	return tx.PutEncKey(key.Public(), name, store.EncKey{EncPub: enc.String(), Sig: key.Sign(wire.EncKeyV1Payload(name, enc)), At: at})
}
