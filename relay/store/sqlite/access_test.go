package sqlite

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// accessOf returns a store's record after a round trip through its stored format.
func accessOf(t *testing.T, s *Store) (a revocation.Record) {
	t.Helper()
	exported, err := s.RevocationRecord(t.Context())
	b, err2 := json.Marshal(exported)
	if err := errors.Join(err, err2, json.Unmarshal(b, &a)); err != nil {
		t.Fatal(err)
	}
	return a
}

// backupsAndRecords applies the steps to one store. After each it takes a backup and a record.
func backupsAndRecords(t *testing.T, steps ...storeChange) (backups []string, records []revocation.Record) {
	t.Helper()
	s := mustOpen(t, testOptions(t.TempDir()))
	for _, step := range steps {
		applyChanges(t, s, step)
		path := filepath.Join(t.TempDir(), "copy.db")
		if err := s.Copy(t.Context(), path, CopyOptions{}); err != nil {
			t.Fatal(err)
		}
		backups, records = append(backups, path), append(records, accessOf(t, s))
	}
	return backups, records
}

func copyOfFile(t *testing.T, path string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy.db")
	writeFile(t, to, readFile(t, path))
	return to
}

func blockHost(fp string) storeChange { return addDenial(fp, "operator", "why") }

func unblockHost(id int64) storeChange { return func(tx store.Tx) error { return tx.RemoveDenial(id) } }

func wantDenied(t *testing.T, r store.Reader, want ...string) {
	t.Helper()
	var got []string
	err := r.Denials("", 0, func(d store.Denial) bool { got = append(got, d.HostFP+d.ClientID); return true })
	slices.Sort(got)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("denied: got %q, %v; want %q", got, err, want)
	}
}

// The golden file is a stored format: add to it, never change it.
func TestAccessFormat(t *testing.T) {
	t.Parallel()
	published := func(tx store.Tx) error {
		return tx.(*rawTx).PublishRotations(key("alpha"), []store.Rotation{{Old: key("old"), New: key("alpha"), Name: "alpha", Record: []byte("link"), At: early}})
	}
	_, records := backupsAndRecords(t,
		inSequence(enrolThreeHosts, revokeHost("gamma", late), rotateKey("beta", "beta2", late), published, blockHost("aa"), blockHost("bb"), unblockHost(1), putDenyList("one", early)),
		inSequence(pushItem("beta2", "alpha", "m1"), enrolHost("delta"), appendLog("backup", "{}", late)))
	want, err := os.ReadFile("testdata/access_v1.json")
	for i, a := range records {
		if got, _ := json.MarshalIndent(a, "", "  "); string(got)+"\n" != string(want) {
			t.Errorf("record %d: got\n%s\nwant the golden file (%v)", i, got, err)
		}
	}
}

// Whichever of the backup, the records and the current store is newest decides.
func TestAccessMergesInAnyOrder(t *testing.T) {
	t.Parallel()
	backups, records := backupsAndRecords(t,
		inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), blockHost("lifted"), blockHost("kept"), blockHost("again")),
		inSequence(rotateKey("beta", "beta2", late), unblockHost(3), blockHost("brief")),
		inSequence(rotateKey("beta2", "beta3", late), revokeHost("gamma", late), unblockHost(1), unblockHost(4), blockHost("again"), putDenyList("one", early)))
	for _, tt := range []struct {
		name            string
		backup, current int // -1: no current store
		records         []int
		want            [4]int // revocations, rotations, denials, deny lists
	}{
		{"a newer record", 0, -1, []int{2}, [4]int{1, 2, 2, 1}},
		{"every record", 0, -1, []int{0, 1, 2}, [4]int{1, 2, 2, 1}},
		{"records misordered by a clock", 0, -1, []int{2, 1, 0}, [4]int{1, 2, 2, 1}},
		{"records older than the backup", 2, -1, []int{0, 1}, [4]int{}},
		{"records older than the current store", 0, 2, []int{0, 1}, [4]int{1, 2, 2, 1}},
		{"a record newer than the current store", 0, 1, []int{2}, [4]int{1, 2, 2, 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, current := RestoreOptions{}, ""
			for _, i := range tt.records {
				r.Access = append(r.Access, records[i])
			}
			if tt.current >= 0 {
				current = backups[tt.current]
			}
			s, done := mustRenew(t, copyOfFile(t, backups[tt.backup]), current, r)
			if got := [4]int{done.Revocations, done.Rotations, done.Denials, done.DenyLists}; got != tt.want {
				t.Errorf("counts: got %v; want %v", got, tt.want)
			}
			mustView(t, s, func(r store.Reader) error {
				for label, live := range map[string]bool{"alpha": true, "beta": false, "beta2": false, "beta3": true, "gamma": false} {
					wantLive(t, r, label, live)
				}
				wantQueue(t, r, "beta3", "m1")
				wantDenied(t, r, "again", "client of one", "host of one", "kept")
				wantDenyList(t, r, "one", early)
				return nil
			})
			if got := accessOf(t, s); got.LastDenial < records[2].LastDenial || len(got.Lifted) != 3 {
				t.Errorf("got last denial %d and tombstones %v; want those of the newest source", got.LastDenial, got.Lifted)
			}
		})
	}
}

// Two stores restored from one backup reuse denial ids and may disagree about a key.
func TestAccessOfDivergedStores(t *testing.T) {
	t.Parallel()
	backups, lost := backupsAndRecords(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1")), inSequence(blockHost("aa"), blockHost("bb"), unblockHost(1), revokeHost("beta", early)))
	s, _ := mustRenew(t, copyOfFile(t, backups[0]), "", RestoreOptions{})
	applyChanges(t, s, blockHost("cc"), rotateKey("beta", "thief", late))
	records := []revocation.Record{lost[1], accessOf(t, s)}
	for range 2 {
		s, _ := mustRenew(t, copyOfFile(t, backups[0]), "", RestoreOptions{Access: records})
		again, _ := mustRenew(t, copyOfFile(t, backups[0]), "", RestoreOptions{Access: []revocation.Record{accessOf(t, s)}})
		for _, s := range []*Store{s, again} {
			mustView(t, s, func(r store.Reader) error {
				wantDenied(t, r, "bb", "cc")
				wantLive(t, r, "beta", false)
				wantLive(t, r, "thief", false)
				wantQueue(t, r, "thief")
				return nil
			})
		}
		slices.Reverse(records)
	}
}

func TestAccessChainAcrossSources(t *testing.T) {
	t.Parallel()
	backups, first := backupsAndRecords(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1")), rotateKey("beta", "beta2", late))
	_, second := backupsAndRecords(t, inSequence(enrolHost("beta2"), rotateKey("beta2", "beta3", early)))
	s, _ := mustRenew(t, backups[0], "", RestoreOptions{Access: []revocation.Record{second[0], first[1]}})
	mustView(t, s, func(r store.Reader) error {
		wantLive(t, r, "beta3", true)
		wantQueue(t, r, "beta3", "m1")
		return nil
	})
}

func TestMalformedAccessChangesNothing(t *testing.T) {
	t.Parallel()
	backups, records := backupsAndRecords(t, enrolThreeHosts, inSequence(revokeHost("gamma", late), rotateKey("beta", "beta2", late), putDenyList("one", early)))
	was := readFile(t, backups[0])
	good, _ := json.Marshal(records[1])
	for name, change := range map[string]func(*revocation.Record){
		"empty":                      func(a *revocation.Record) { *a = revocation.Record{} },
		"a later version":            func(a *revocation.Record) { a.V++ },
		"no revocation time":         func(a *revocation.Record) { a.Revoked[0].RevokedAt = a.Revoked[0].SessionEnds },
		"no rotation record":         func(a *revocation.Record) { a.Rotations[0].Record = nil },
		"a key rotated twice":        func(a *revocation.Record) { a.Rotations = append(a.Rotations, a.Rotations[0]) },
		"no publisher":               func(a *revocation.Record) { a.Published = []revocation.PublishedLink{{Rotation: a.Rotations[0]}} },
		"a denial without a subject": func(a *revocation.Record) { a.Denials[0].HostFP = "" },
		"a repeated denial id":       func(a *revocation.Record) { a.Denials[1].ID = a.Denials[0].ID },
		"a low last denial id":       func(a *revocation.Record) { a.LastDenial = 1 },
		"a list without its id":      func(a *revocation.Record) { a.DenyLists[0].ID = "" },
		"a cycle": func(a *revocation.Record) {
			a.Rotations = append(a.Rotations, revocation.Rotation{Old: key("beta2"), New: key("beta"), Record: []byte("x"), At: late})
		},
	} {
		var a revocation.Record
		if err := json.Unmarshal(good, &a); err != nil {
			t.Fatal(err)
		}
		change(&a)
		_, err := PrepareRestore(t.Context(), backups[0], backups[1], RestoreOptions{Epoch: "e", At: restoreTime, Access: []revocation.Record{records[1], a}})
		if err == nil || !strings.Contains(err.Error(), "revocation record 2 of 2") || errors.Is(err, ErrReplaced) || !slices.Equal(was, readFile(t, backups[0])) {
			t.Errorf("%s: got %v; want an error about the record and an unchanged file", name, err)
		}
	}
}
