package sqlite

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// upgradedFrom closes s, copies what an older schema can hold of it into a store of
// that schema, and opens the copy.
func upgradedFrom(t *testing.T, s *Store, schema int) *Store {
	t.Helper()
	checkedClose(t, s)
	o := testOptions(t.TempDir())
	c, err := dbfile.Open(filepath.Join(o.Dir, FileName), "rwc", nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Exec(strings.Join(dbfile.NewStorePragmas, ";"))
	for i := range schema {
		err = errors.Join(err, dbfile.ApplyMigration(c, i+1, dbfile.MigrateOptions{Key: o.Key, Now: o.Now}))
	}
	script := fmt.Sprintf("ATTACH '%s' AS newer;", s.path)
	err = errors.Join(err, c.Query(func(r tables.Row) error {
		script += fmt.Sprintf("REPLACE INTO main.%[1]s SELECT %s FROM newer.%[1]s;", r.Text(0), r.Text(1))
		return nil
	}, `SELECT t.name, (SELECT group_concat(name) FROM pragma_table_info(t.name)) FROM sqlite_schema t
		WHERE type = 'table' AND name NOT IN ('meta', 'sqlite_sequence')`))
	_, err2 := c.Exec(script)
	if err := errors.Join(err, err2, c.Close()); err != nil {
		t.Fatal(err)
	}
	return mustOpen(t, o)
}

func wantCopies(t *testing.T, s *Store, want ...string) {
	t.Helper()
	mustView(t, s, func(r store.Reader) error {
		copies, err := r.CopiesWithPrefix("m", 99)
		var got []string
		for _, c := range copies {
			got = append(got, fmt.Sprint(c.ItemID, " ", c.State, " ", c.Dropped))
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("copies: got %q; want %q", got, want)
		}
		return err
	})
}

func expiredAt(target string, seq int64) storeChange {
	return func(tx store.Tx) error {
		return tx.DropAs(store.Item{Target: key(target), Seq: seq}, store.CopyExpired, late)
	}
}

// Schema 7 cannot prove an ack either: its rows may come from schema 6.
func TestOlderRowsAreNeverReportedAsAcked(t *testing.T) {
	t.Parallel()
	for _, schema := range []int{6, 7} {
		s := mustOpen(t, testOptions(t.TempDir()))
		applyChanges(t, s, enrolThreeHosts, pushItem("beta", "alpha", "m1"), pushItem("beta", "alpha", "m2"), pushItem("beta", "alpha", "m3"), pushItem("beta", "alpha", "m4"),
			discard("beta", "alpha", "m1"), expiredAt("beta", 2), holdItem("beta", "m4", late, "ops"), ackedAll("beta"), pushItem("beta", "alpha", "m5"))
		s = upgradedFrom(t, s, schema)
		applyChanges(t, s, ackedAll("beta"))
		wantCopies(t, s, "m1 discarded true", fmt.Sprint("m2 unknown ", schema == 7), "m3 unknown false", "m4 held false", "m5 acked false")
	}
}

func TestCopiesAfterARestore(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t,
		inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), pushItem("beta", "alpha", "m2"), pushItem("beta", "alpha", "m3"), expiredAt("beta", 2)),
		inSequence(discard("beta", "alpha", "m1"), ackedAll("beta"), pushItem("beta", "alpha", "m4"), pushItem("beta", "alpha", "m5"),
			holdItem("beta", "m5", late, "ops"), rotateKey("beta", "beta1", late)))
	s, _ := mustRenew(t, copied, current, RestoreOptions{})
	wantCopies(t, s, "m1 held false", "m2 expired true", "m3 queued false", "m4 queued false", "m5 held false")
}

// Other senders that use an ID thousands of times cannot hide a retry.
func TestDedupOfALongChainWithACommonID(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolThreeHosts, rotatedTimes("alpha", 20), pushItem("beta", "alpha20", "m"), rotateKey("alpha20", "last", late), func(tx store.Tx) error {
		_, err := tx.(*rawTx).Conn.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
			INSERT INTO dedup SELECT zeroblob(32), 'm', randomblob(32), zeroblob(32), 1, 1, 0, NULL, NULL, 0 FROM n`, tables.MaxSameID)
		return err
	})
	mustView(t, s, func(r store.Reader) error {
		_, err := r.Dedup(storetest.Key("last"), "m", storetest.Key("beta"))
		return err
	})
}

func TestImportedRowsAreNeverReportedAsAcked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if _, err := importInto(t, importOptions(t, newTSStore(t), dir)); err != nil {
		t.Fatal(err)
	}
	states := map[string]int{}
	err := openFile(t, filepath.Join(dir, FileName)).View(func(r store.Reader) error {
		copies, err := r.CopiesWithPrefix("", 99)
		for _, c := range copies {
			states[c.State]++
		}
		return err
	})
	if err != nil || len(states) != 2 || states[store.CopyQueued] == 0 || states[store.CopyUnknown] == 0 {
		t.Errorf("got %v, %v; want only queued and unknown copies", states, err)
	}
}
