package restore

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func withKey(key wire.PrivateKey) func(*testOptions) {
	return func(o *testOptions) { o.Key, o.PrivateKey = key.Public(), key }
}

// rekeyedTwice returns a stopped store and its backup from before both rekeys. Since
// the backup, alpha was revoked and one of its two expiry notices was held.
func rekeyedTwice(t *testing.T, current wire.PrivateKey) (dir, file string) {
	t.Helper()
	dir, file = t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	first, second, alpha := backuptest.Key("first key"), backuptest.Key("second key"), backuptest.Key("alpha").Public()
	s := backuptest.FilledStore(t, dir)
	rekey := func(from wire.PublicKey, to wire.PrivateKey) {
		if _, err := s.Rekey(t.Context(), from, to, backuptest.Day0, "test", "", nil); err != nil {
			t.Fatal(err)
		}
	}
	rekey(backuptest.RelayKey, first)
	var seq int64
	backuptest.Update(t, s, func(tx store.Tx) (err error) {
		for _, id := range []string{"queued", "held"} {
			id, body := wire.MakeExpiryNotice(first, id, backuptest.Key("beta").Public(), backuptest.Day0, backuptest.Day0)
			if seq, err = tx.Insert(store.Item{Target: alpha, Kind: store.KindExpired, ID: id, Sender: first.Public(),
				Hash: wire.Hash(body), Size: int64(len(body)), AcceptedAt: backuptest.Day0, Wire: body}); err != nil {
				return err
			}
		}
		return nil
	})
	if err := s.Copy(t.Context(), file, sqlite.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	rekey(first.Public(), second)
	rekey(second.Public(), current)
	backuptest.Update(t, s, func(tx store.Tx) error {
		_, err := tx.Revoke(alpha, backuptest.Day0)
		return errors.Join(err, tx.Hold(alpha, seq, backuptest.Day0, "test", "why"))
	})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return dir, file
}

func TestRestoreFromBeforeARekey(t *testing.T) {
	t.Parallel()
	key := backuptest.Key("current key")
	base, file := rekeyedTwice(t, key)
	record, _ := restoredStore(t, base)
	damaged := copyDir(t, base)
	backuptest.Flip(t, filepath.Join(damaged, sqlite.FileName), 0, 200)
	for _, tt := range []struct {
		name, dir string
		change    func(*testOptions)
		queued    int
	}{
		{"in place", copyDir(t, base), func(*testOptions) {}, 1},
		{"over a damaged store", damaged, func(o *testOptions) { o.Force = true }, 1},
		{"with an access record alone", t.TempDir(), func(o *testOptions) {
			o.Access = func(context.Context, store.Info) ([]revocation.Record, error) {
				return []revocation.Record{record}, nil
			}
		}, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, err := restoreInto(t, tt.dir, file, func(o *testOptions) { withKey(key)(o); tt.change(o) })
			if err != nil || r.Carried.Revocations != 1 || r.After.Items != 22 {
				t.Fatalf("got %+v, %v; want the revocation merged and each notice once", r, err)
			}
			s, err := sqlite.Open(t.Context(), sqlite.Options{Dir: tt.dir, Key: key.Public()})
			if err != nil {
				t.Fatal(err)
			}
			signed := 0
			err = s.View(t.Context(), func(r store.Reader) error {
				return r.Page(backuptest.Key("alpha").Public(), 0, 10, func(it store.Item) bool {
					if _, err := wire.ParseExpiryNotice(it.Wire, key.Public()); err == nil {
						signed++
					}
					return true
				})
			})
			if err := errors.Join(err, s.Close()); err != nil || signed != tt.queued {
				t.Errorf("got %d queued notices signed by the current key, %v; want %d", signed, err, tt.queued)
			}
			if _, err := restoreInto(t, tt.dir, file, withKey(key)); err != nil {
				t.Errorf("a second time: %v", err)
			}
		})
	}
}

func TestRekeyAdmitsNoOtherBackup(t *testing.T) {
	t.Parallel()
	key := backuptest.Key("current key")
	dir, file := rekeyedTwice(t, key)
	other := filepath.Join(t.TempDir(), "other.db")
	if err := backuptest.OtherStore(t, backuptest.Key("another relay").Public()).Copy(t.Context(), other, sqlite.CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	was := readState(t, dir)
	for _, tt := range []struct {
		name, dir, file string
		key             wire.PrivateKey
		want            error
	}{
		{"another relay's backup", dir, other, key, store.ErrOtherKey},
		{"no store to prove the rekey", t.TempDir(), file, key, store.ErrOtherKey},
		{"the backup's own key", dir, file, backuptest.Key("first key"), store.ErrOtherKey},
		{"a key between the two", dir, file, backuptest.Key("second key"), store.ErrOtherKey},
		{"another relay's key", dir, file, backuptest.Key("another relay"), store.ErrOtherKey},
		{"no key", dir, file, wire.PrivateKey{}, backup.ErrNoKey},
	} {
		if _, err := restoreInto(t, tt.dir, tt.file, func(o *testOptions) { withKey(tt.key)(o); o.Force = true }); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
		}
	}
	if readState(t, dir) != was {
		t.Error("the store has changed")
	}
	former, err := sqlite.FormerKeys(t.Context(), dir, key.Public())
	for path, good := range map[string]bool{file: true, other: false} {
		r, err2 := backup.Verify(t.Context(), path, backup.VerifyOptions{Key: key.Public(), FormerKeys: former})
		if err := errors.Join(err, err2); err != nil || r.Good != good || !good && !strings.Contains(r.Fault(), "another relay's") {
			t.Errorf("verify %s: got %q, %v; want good %v", path, r.Fault(), err, good)
		}
	}
}

// If no key is given, the restore uses the current store's.
func TestRestoreByTheCurrentKey(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	noKey := func(o *testOptions) { o.Key = wire.PublicKey{} }
	if r, err := restoreInto(t, dir, file, noKey); err != nil || r.Carried.Revocations != 1 {
		t.Errorf("got %+v, %v; want it restored", r.Carried, err)
	}
	_, err := restoreInto(t, t.TempDir(), file, noKey)
	if !errors.Is(err, backup.ErrRefused) || !strings.Contains(err.Error(), backuptest.RelayKey.Fingerprint()) {
		t.Errorf("no store: got %v; want a refusal that names the key to bring", err)
	}
}
