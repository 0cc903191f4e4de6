package backup

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var relayKey = backuptest.Key("relay").Public()

var day0 = time.Date(2026, 11, 30, 3, 17, 0, 0, time.UTC)

// openStore opens or creates the store in dir, with a clock that is fixed at day0.
func openStore(t testing.TB, dir string) *sqlite.Store {
	t.Helper()
	return backuptest.OpenStore(t, dir, relayKey, testkit.NewClock(day0).Now)
}

// putItem queues an item of size bytes.
func putItem(t testing.TB, s *sqlite.Store, target wire.PublicKey, id string, size int) {
	t.Helper()
	body := bytes.Repeat([]byte(id+" "), size/(len(id)+1)+1)[:size]
	backuptest.Update(t, s, func(tx store.Tx) error {
		_, err := tx.Insert(store.Item{Target: target, Kind: store.KindEnvelope, ID: id, Sender: backuptest.Key("alpha").Public(), SenderHost: "alpha",
			Hash: wire.Hash(body), AcceptedAt: day0, ExpiresAt: day0.AddDate(0, 0, 14), Wire: body})
		return err
	})
}

// filledStore returns a store with hosts, keys, mail, a rotation, a revocation and a held item.
func filledStore(t testing.TB, dir string) *sqlite.Store {
	t.Helper()
	s := openStore(t, dir)
	alpha, beta, gamma, old := backuptest.Key("alpha"), backuptest.Key("beta"), backuptest.Key("gamma"), backuptest.Key("old beta")
	enc, err := wire.GenerateEncKey()
	if err != nil {
		t.Fatal(err)
	}
	pub := enc.Public()
	backuptest.Update(t, s, func(tx store.Tx) error {
		for name, k := range map[string]wire.PrivateKey{"alpha": alpha, "beta": old, "gamma": gamma} {
			if err := backuptest.Enrol(tx, k.Public(), name, "owner", day0); err != nil {
				return err
			}
		}
		list, sig := wire.MakeSenderList(old, []wire.PublicKey{alpha.Public()}, day0)
		if err := tx.PutSenderList(store.SenderList{Target: old.Public(), Senders: []wire.PublicKey{alpha.Public()}, IAT: day0, Record: list, Sig: sig}); err != nil {
			return err
		}
		return backuptest.PublishEncKey(tx, alpha, "alpha", pub, day0)
	})
	for i := range 40 {
		putItem(t, s, old.Public(), fmt.Sprintf("item-%02d", i), 200+i*300)
	}
	backuptest.Update(t, s, func(tx store.Tx) error {
		doc := wire.MakeRotation(old, beta, "beta", pub, day0)
		if _, err := tx.Rotate(store.Rotation{Old: old.Public(), New: beta.Public(), Name: "beta", Record: doc, At: day0}); err != nil {
			return err
		}
		if _, err := tx.Revoke(gamma.Public(), day0); err != nil {
			return err
		}
		if err := tx.AppendLog(day0, "test", []byte(`{"text":"nothing but a log line"}`)); err != nil {
			return err
		}
		head, err := tx.Head(beta.Public())
		if err != nil {
			return err
		}
		if _, err := tx.AckThrough(beta.Public(), head-20); err != nil {
			return err
		}
		return tx.Hold(beta.Public(), head-3, day0, "tester", "to look at")
	})
	return s
}

// folderOf returns the backup folder of s, with a fixed clock.
func folderOf(t testing.TB, s *sqlite.Store) *Folder {
	t.Helper()
	return &Folder{Dir: filepath.Join(s.Dir(), "backups"), StoreDir: s.Dir(), Key: relayKey, Keep: 7, Version: "test",
		Log: slog.New(slog.DiscardHandler), Now: testkit.NewClock(day0).Now}
}

// takeBackup creates a numbered backup.
func takeBackup(t testing.TB, f *Folder, s Source) Manifest {
	t.Helper()
	r, err := f.Create(t.Context(), s, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// namesIn returns the sorted names in dir.
func namesIn(t testing.TB, dir string) (list []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// failedChecks returns the names of the failed checks, separated by commas.
func failedChecks(r Report) string {
	var list []string
	for _, c := range r.Checks {
		if !c.OK {
			list = append(list, c.Name)
		}
	}
	return strings.Join(list, ", ")
}
