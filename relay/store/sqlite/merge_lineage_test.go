package sqlite

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The merged log keeps its IDs if the replaced store descends from the backup. Otherwise it
// is sorted by time.
func TestMergeLog(t *testing.T) {
	t.Parallel()
	texts := func(t *testing.T, s *Store) (list []string) {
		mustView(t, s, func(r store.Reader) error {
			lines, err := r.Log("", 0, 5000)
			for _, l := range slices.Backward(lines) {
				list = append(list, fmt.Sprintf("%d %s", l.ID, l.Op))
			}
			return err
		})
		return list
	}
	t.Run("continued", func(t *testing.T) {
		copied, current := backupAndStore(t, appendLog("one", "{}", early), inSequence(appendLog("two", "{}", late), appendLog("three", "{}", early))) // the clock went back
		s, done := mustRenew(t, copied, current, RestoreOptions{})
		if got, want := texts(t, s), []string{"1 one", "2 two", "3 three", "4 restore"}; !slices.Equal(got, want) || done.LogLines != 2 {
			t.Errorf("got %v, %d merged; want %v, 2", got, done.LogLines, want)
		}
	})
	t.Run("another store", func(t *testing.T) {
		copied, _ := backupAndStore(t, inSequence(appendLog("one", "{}", early), appendLog("late", "{}", late.Add(time.Hour))), nil)
		current := unrelatedStore(t, late, appendLog("begun", "{}", late))
		s, done := mustRenew(t, copied, current, RestoreOptions{})
		if got, want := texts(t, s), []string{"3 one", "4 begun", "5 late", "6 restore"}; !slices.Equal(got, want) || done.LogLines != 1 {
			t.Errorf("got %v, %d merged; want %v, 1", got, done.LogLines, want)
		}
	})
	t.Run("no store", func(t *testing.T) {
		copied, _ := backupAndStore(t, appendLog("one", "{}", early), nil)
		s, _ := mustRenew(t, copied, "", RestoreOptions{})
		if got, want := texts(t, s), []string{"1 one", "2 restore"}; !slices.Equal(got, want) {
			t.Errorf("got %v; want %v", got, want)
		}
	})
	t.Run("a thousand lines of a kind", func(t *testing.T) {
		many := func(from, n int) storeChange {
			return func(tx store.Tx) error {
				for i := range n {
					if err := tx.AppendLog(early, "sweep", fmt.Appendf(nil, `{"n":%d}`, from+i)); err != nil {
						return err
					}
				}
				return nil
			}
		}
		copied, current := backupAndStore(t, inSequence(appendLog("rare", "{}", early), addDenial("aa", "op", "x"), many(0, 700)), inSequence(noDenials, many(700, 1800)))
		s, _ := mustRenew(t, copied, current, RestoreOptions{})
		mustView(t, s, func(r store.Reader) error {
			lines, err := r.Log("sweep", 0, 5000)
			if err != nil || len(lines) != store.LogKeep || string(lines[0].Receipt) != `{"n":2499}` {
				t.Errorf("got %d lines, %v; want the last %d", len(lines), err, store.LogKeep)
			}
			if rare, err := r.Log("rare", 0, 5); err != nil || len(rare) != 1 {
				t.Errorf("rare: got %v, %v; want it kept", rare, err)
			}
			if _, err := r.Denied("aa", "", late); !errors.Is(err, store.ErrNotFound) {
				t.Errorf("denial: got %v; want it gone: the store descends from the backup, although it pruned the backup's newest log entries", err)
			}
			return nil
		})
	})
}

// The denials, held items and job runs of an unrelated store are added to the backup's.
func TestMergeFromAnotherStore(t *testing.T) {
	t.Parallel()
	copied, _ := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), addDenial("aa", "op", "one"), addDenial("bb", "op", "two"), appendLog("one", "{}", early),
		finishedRun("backup", early), setState("kept", "1"), setState("clock", `"x"`), rotateKey("gamma", "gamma2", early)), nil)
	current := unrelatedStore(t, late, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "new"), holdItem("beta", "new", late, "op"), addDenial("bb", "op", "changed"),
		addDenial("cc", "issuer", "three"), finishedRun("drill", late), putSenderList("gamma", late, "alpha"),
		pushItem("gamma", "alpha", "astray"), holdItem("gamma", "astray", late, "op")))
	s, done := mustRenew(t, copied, current, RestoreOptions{Consume: "/b/two.db"})
	if done.Denials != 2 || done.Held != 2 || done.SenderLists != 0 {
		t.Errorf("got %+v; want 2 denials, 2 held, no list of a key that was rotated away", done)
	}
	mustView(t, s, func(r store.Reader) error {
		for fp, want := range map[string]string{"aa": "one", "bb": "changed", "cc": "three"} {
			if d, err := r.Denied(fp, "", late); err != nil || d.Reason != want {
				t.Errorf("%s: got %q, %v; want %q", fp, d.Reason, err, want)
			}
		}
		wantQueue(t, r, "beta", "m1")
		wantHeld(t, r, "astray gamma2 op", "new beta op") // "new" gets another seq, because m1 has its old one
		for _, job := range []string{"backup", "drill"} {
			if _, err := r.LastRun(job, store.OutcomeOK); err != nil {
				t.Errorf("%s: %v; want the history of both", job, err)
			}
		}
		if v, err := r.State("kept"); err != nil || string(v) != "1" {
			t.Errorf("kept: got %s, %v; want it", v, err)
		}
		if v, err := r.State("restored_paths"); err != nil || !strings.Contains(string(v), "/b/two.db") {
			t.Errorf("restored paths: got %s, %v; want the consumed one", v, err)
		}
		return nil
	})
}

// A restore never gives a denial's ID to another denial, so that an ID on a screen or in a
// script cannot unblock the wrong host.
func TestMergeKeepsDenialIDs(t *testing.T) {
	t.Parallel()
	gone := func(ids ...int64) storeChange {
		return func(tx store.Tx) error {
			for _, id := range ids {
				if err := tx.RemoveDenial(id); err != nil {
					return err
				}
			}
			return nil
		}
	}
	deny := func(fps ...string) storeChange {
		return func(tx store.Tx) error {
			for _, fp := range fps {
				if err := addDenial(fp, "op", "of "+fp)(tx); err != nil {
					return err
				}
			}
			return nil
		}
	}
	for _, tt := range []struct {
		name          string
		before, after storeChange
		other         storeChange // builds an unrelated replaced store
		want          string
		next          int64
	}{
		{"added and removed after the backup", deny("aa", "bb"), inSequence(gone(1), deny("cc", "dd"), gone(4)), nil, "2bb 3cc", 5},
		{"an ID that only the backup has", deny("aa", "bb"), gone(1, 2), nil, "", 3},
		{"highest IDs removed from both", inSequence(deny("aa", "bb", "cc"), gone(3)), nil, nil, "1aa 2bb", 4},
		{"highest IDs removed from the backup", inSequence(deny("aa"), gone(1)), nil, deny(), "", 2},
		{"two stores", deny("aa", "bb", "cc"), nil, inSequence(deny("xx", "bb", "yy", "zz"), gone(4)), "5aa 6cc 7xx 8bb 9yy", 10},
		{"two stores that deny the same", deny("aa", "bb"), nil, inSequence(deny("aa", "bb", "cc"), gone(3)), "1aa 2bb", 4},
		{"two stores with the same denials under different IDs", deny("aa", "bb"), nil, inSequence(deny("aa", "cc", "bb"), gone(2)), "4aa 5bb", 6},
		{"two stores, only the backup denies", deny("aa"), nil, deny(), "2aa", 3},
	} {
		copied, current := backupAndStore(t, tt.before, tt.after)
		if tt.other != nil {
			current = unrelatedStore(t, late, tt.other)
		}
		s, _ := mustRenew(t, copied, current, RestoreOptions{})
		applyChanges(t, s, deny("new"))
		var got []string
		mustView(t, s, func(r store.Reader) error {
			a, err := revocation.Read(r.(tables.Reader))
			for _, d := range a.Denials {
				got = append(got, fmt.Sprint(d.ID, d.HostFP))
			}
			return err
		})
		if want := strings.TrimSpace(fmt.Sprintf("%s %dnew", tt.want, tt.next)); strings.Join(got, " ") != want {
			t.Errorf("%s: got %v; want %s", tt.name, got, want)
		}
	}
}

// If unrelated stores deny the same subject, the later end time wins.
func TestMergeKeepsTheLaterEndOfADenial(t *testing.T) {
	t.Parallel()
	until := func(ends ...time.Time) storeChange {
		return func(tx store.Tx) error {
			for i, end := range ends {
				if err := tx.AddDenial(store.Denial{HostFP: string(rune('a' + i)), Source: "op", Reason: "x", AddedAt: early, Until: end}); err != nil {
					return err
				}
			}
			return nil
		}
	}
	a, b, ever := restoreTime, restoreTime.Add(time.Hour), time.Time{}
	mine, theirs, want := []time.Time{ever, a, b, a, ever}, []time.Time{a, ever, a, b, ever}, []time.Time{ever, ever, b, b, ever}
	copied, _ := backupAndStore(t, until(mine...), nil)
	s, done := mustRenew(t, copied, unrelatedStore(t, late, until(theirs...)), RestoreOptions{})
	if done.Denials != 2 {
		t.Errorf("got %d denials; want the two that last longer now", done.Denials)
	}
	var got []time.Time
	mustView(t, s, func(r store.Reader) error {
		a, err := revocation.Read(r.(tables.Reader))
		for _, d := range a.Denials {
			got = append(got, d.Until)
		}
		return err
	})
	if !slices.EqualFunc(got, want, time.Time.Equal) {
		t.Errorf("got %v; want %v", got, want)
	}
}

// A store that was restored from an older backup has the same creation time as a newer
// backup, but lacks its denials. That must not count as lifting them.
func TestMergeKeepsDenialsUnknownToTheReplacedStore(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	s := mustOpen(t, o)
	older, newer := filepath.Join(t.TempDir(), "older.db"), filepath.Join(t.TempDir(), "newer.db")
	applyChanges(t, s, appendLog("begun", "{}", early))
	if err := s.Copy(t.Context(), older, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	applyChanges(t, s, inSequence(addDenial("aa", "op", "bad"), appendLog("deny", "{}", late)))
	if err := s.Copy(t.Context(), newer, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	lost, _ := mustRenew(t, older, "", RestoreOptions{})
	checkedClose(t, lost)
	s2, _ := mustRenew(t, newer, checkpointedFile(t, lost.Dir()), RestoreOptions{})
	mustView(t, s2, func(r store.Reader) error {
		_, err := r.Denied("aa", "", late)
		return err
	})
}

// Restoring the replaced store brings it back as it was, without bringing back access that
// was revoked.
func TestRollbackMergesNothingTwice(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), putSenderList("beta", early, "alpha")),
		inSequence(pushItem("beta", "alpha", "m2"), revokeHost("gamma", late), putSenderList("beta", late, "alpha", "delta"), appendLog("backup", "{}", late)))
	first, done := mustRenew(t, copied, current, RestoreOptions{})
	if done.Revocations != 1 || done.SenderLists != 1 || done.SeqFloors != 1 {
		t.Errorf("restore: got %+v; want 1 of each", done)
	}
	applyChanges(t, first, appendLog("backup", `{"after":"restore"}`, restoreTime))
	checkedClose(t, first)
	second, done := mustRenew(t, current, checkpointedFile(t, first.Dir()), RestoreOptions{Epoch: "third", At: restoreTime.Add(time.Hour)})
	if done.Revocations != 0 || done.SenderLists != 0 || done.Mail != 0 {
		t.Errorf("rollback: got %+v; want only the log merged", done)
	}
	mustView(t, second, func(r store.Reader) error {
		wantQueue(t, r, "beta", "m1", "m2")
		wantLive(t, r, "gamma", false)
		lines, err := r.Log("", 0, 9)
		var ops []string
		for _, l := range lines {
			ops = append(ops, l.Op)
		}
		if !slices.Equal(ops, []string{"restore", "backup", "restore", "backup"}) {
			t.Errorf("log: got %v; want restore, backup, restore, backup, the newest first", ops)
		}
		return err
	})
}

// Between unrelated stores, the signed time decides which advertisement is newer. The time
// of receipt decides only if the signed times are missing or equal.
func TestMergeEncKeysOfAnotherStore(t *testing.T) {
	t.Parallel()
	signed := func(iat time.Time, more string) string {
		return `{"iat":"` + wire.FormatTime(iat) + `","of":"` + more + `"}`
	}
	ad := func(record string, at time.Time) storeChange {
		return func(tx store.Tx) error {
			return tx.PutEncAd(key("beta"), store.EncAd{Record: []byte(record), Sig: "sig", At: at})
		}
	}
	for _, c := range []struct {
		name         string
		mine, theirs string
		mineAt, at   time.Time
		merged       int
	}{
		{"signed later, received earlier", signed(early, "a"), signed(late, "b"), late, early, 1},
		{"signed earlier, received later", signed(late, "a"), signed(early, "b"), early, late, 0},
		{"signed at once, received later", signed(early, "a"), signed(early, "b"), early, late, 1},
		{"no time in one, received later", "v2 one", signed(early, "b"), early, late, 1},
		{"no time in the other, received earlier", signed(early, "a"), `{"iat":7}`, late, early, 0},
		{"the same", signed(early, "a"), signed(early, "a"), early, late, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, _ := backupAndStore(t, inSequence(enrolThreeHosts, ad(c.mine, c.mineAt)), nil)
			s, done := mustRenew(t, copied, unrelatedStore(t, late, inSequence(enrolHost("beta"), ad(c.theirs, c.at))), RestoreOptions{})
			want := c.mine
			if c.merged > 0 {
				want = c.theirs
			}
			mustView(t, s, func(r store.Reader) error {
				got, err := r.EncAd(key("beta"))
				if string(got.Record) != want || done.EncAdRecords != c.merged {
					t.Errorf("got %q, %+v; want %q", got.Record, done, want)
				}
				return err
			})
		})
	}
}
