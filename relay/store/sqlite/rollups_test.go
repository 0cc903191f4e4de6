package sqlite

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func acceptedAt(at time.Time, n int64) storeChange {
	return func(tx store.Tx) error {
		return tx.AddRollup(store.Rollup{Step: time.Hour, At: at, Minutes: 1, Stats: store.Stats{Accepted: n}})
	}
}

func hourlyRollups(t *testing.T, s *Store) (list []store.Rollup) {
	t.Helper()
	mustView(t, s, func(r store.Reader) (err error) {
		list, err = r.Rollups(time.Hour, early.AddDate(-20, 0, 0), early.AddDate(20, 0, 0))
		return err
	})
	return list
}

func TestRestoreMergesRollups(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		current func(t *testing.T, current string) string
		want    string
	}{
		{"over a store that descends from the backup", func(_ *testing.T, current string) string { return current }, "0s:5 1h0m0s:7"},
		{"over another store", func(t *testing.T, _ string) string { return unrelatedStore(t, late, acceptedAt(late, 9)) }, "0s:2 1h0m0s:9"},
		{"over no store", func(*testing.T, string) string { return "" }, "0s:2"},
		{"over a store of schema 7", func(t *testing.T, _ string) string { return modifiedDump(t, "testdata/schema_007.sql") }, "0s:2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, acceptedAt(early, 2), inSequence(acceptedAt(early, 3), acceptedAt(late, 7)))
			s, _ := mustRenew(t, copied, tt.current(t, current), RestoreOptions{})
			var got []string
			for _, r := range hourlyRollups(t, s) {
				got = append(got, fmt.Sprint(r.At.Sub(early), ":", r.Accepted))
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("got %v; want %s", got, tt.want)
			}
		})
	}
}

func TestRestoreKeepsTheNewestRollups(t *testing.T) {
	t.Parallel()
	kept := store.RollupsKept(time.Hour)
	var full []storeChange
	for i := range kept {
		full = append(full, acceptedAt(early.Add(time.Duration(i+1-kept)*time.Hour), 1))
	}
	copied, _ := backupAndStore(t, inSequence(full...), nil)
	other := unrelatedStore(t, late, inSequence(acceptedAt(early.AddDate(-10, 0, 0), 1), acceptedAt(late, 1), acceptedAt(early.AddDate(10, 0, 0), 1)))
	s, _ := mustRenew(t, copied, other, RestoreOptions{})
	got := hourlyRollups(t, s)
	if len(got) != kept || !got[kept-1].At.Equal(late) || late.Sub(got[0].At) != time.Duration(kept-1)*time.Hour {
		t.Errorf("got %d rollups from %s to %s; want the %d up to %s", len(got), got[0].At, got[len(got)-1].At, kept, late)
	}
}

func TestSalvageKeepsRollups(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, acceptedAt(early, 2), acceptedAt(late, 7))
	salvage, err := OpenSalvage(t.Context(), current, restoreTime, func(store.Signed) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer salvage.Close()
	s, _ := mustRenew(t, copied, "", RestoreOptions{Salvage: salvage})
	if got := hourlyRollups(t, s); len(got) != 2 || got[0].Accepted != 2 || got[1].Accepted != 7 {
		t.Errorf("got %+v; want 2 and 7 accepted", got)
	}
}
