package pagefile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sample describes a database with every kind of page, in which most rows were deleted.
type sample struct {
	pageSize   int
	reserved   byte
	autoVacuum string
	rows       int
}

// build returns the database. The deleted rows are filled with deletedByte, and only that byte
// differs between two databases of one seed.
func (s sample) build(t testing.TB, seed uint64, deletedByte byte) []byte {
	t.Helper()
	path := writeTemp(t, nil)
	pragmas := []string{"synchronous(off)", "secure_delete(off)"}
	testkit.NoError(t, dbfile.With(path, nil, func(c *tables.Conn) error {
		return c.Drain(fmt.Sprint("PRAGMA page_size = ", s.pageSize), "PRAGMA auto_vacuum = "+s.autoVacuum, "PRAGMA user_version = 1")
	}))
	empty := testkit.Must(os.ReadFile(path)) // no statement reserves bytes
	empty[reservedOffset] = s.reserved
	binary.BigEndian.PutUint16(empty[fileHeaderSize+5:], uint16(s.pageSize-int(s.reserved)))
	testkit.NoError(t, os.WriteFile(path, empty, 0o600))

	rnd := rand.New(rand.NewPCG(seed, 1))
	testkit.NoError(t, dbfile.With(path, pragmas, func(c *tables.Conn) error {
		errs := []error{c.Drain("BEGIN", "CREATE TABLE plain (id INTEGER PRIMARY KEY, deleted, v)", "CREATE INDEX plain_v ON plain (deleted, id, v)",
			"CREATE TABLE keyed (id, deleted, v, PRIMARY KEY (id, v)) WITHOUT ROWID", "CREATE TABLE tiny (id PRIMARY KEY) WITHOUT ROWID", "INSERT INTO tiny VALUES (0), (1), (2)")}
		for range s.rows {
			fill, deleted := byte('k'), int64(min(1, rnd.IntN(3)))
			if deleted == 1 {
				fill = deletedByte
			}
			id, v := int64(rnd.Uint64())>>rnd.IntN(30), bytes.Repeat([]byte{fill}, 1+rnd.IntN(4*s.pageSize>>rnd.IntN(8)))
			errs = append(errs, c.Run("INSERT INTO plain VALUES (?, ?, ?)", id, deleted, v), c.Run("INSERT INTO keyed VALUES (?, ?, ?)", id, deleted, v))
			if rnd.IntN(10) == 0 { // later rows reuse the space
				errs = append(errs, c.Run("DELETE FROM plain WHERE deleted AND id % 2"), c.Run("DELETE FROM keyed WHERE deleted AND id % 3"))
			}
		}
		return errors.Join(append(errs, c.Drain("DELETE FROM plain WHERE deleted", "DELETE FROM keyed WHERE deleted", "COMMIT"))...)
	}))
	return testkit.Must(os.ReadFile(path))
}

func writeTemp(t testing.TB, data []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "relay.db")
	testkit.NoError(t, os.WriteFile(path, data, 0o600))
	return path
}

// clearedView returns the view of a file with these contents.
func clearedView(t testing.TB, data []byte) (view []byte) {
	t.Helper()
	f := testkit.Must(os.Open(writeTemp(t, data)))
	defer f.Close()
	cleared, err := ClearUnused(t.Context(), f)
	testkit.NoError(t, err)
	testkit.NoError(t, cleared.EachPage(func(page []byte, offset int64, changed bool) error {
		if differs := !bytes.HasPrefix(data[offset:], page); changed != differs {
			t.Errorf("page at %d: got changed %v; want %v", offset, changed, differs)
		}
		view = append(view, page...)
		return nil
	}))
	testkit.Equal(t, "size of the view", len(view), len(data))
	return view
}

// readWithSQLite returns a sample's rows, or an error if SQLite finds damage.
func readWithSQLite(t testing.TB, data []byte) (rows string, err error) {
	t.Helper()
	c, err := dbfile.OpenImmutable(writeTemp(t, data))
	if err != nil {
		return "", err
	}
	defer c.Close()
	if faults, err := c.Collect(tables.TextOf, "PRAGMA integrity_check"); err != nil || faults[0] != "ok" {
		return "", fmt.Errorf("%q, %v", faults, err)
	}
	var b []byte
	for _, table := range []string{"sqlite_schema", "plain", "keyed", "tiny"} {
		if err := c.Query(func(r tables.Row) error { b = fmt.Appendf(b, "%s\n", r); return nil }, "SELECT * FROM "+table); err != nil {
			return "", err
		}
	}
	return string(b), nil
}

// Two databases that differ only in the contents of deleted rows have the same view, so not one
// byte of those rows is in it.
func TestClearedViewHasNoDeletedByte(t *testing.T) {
	seed := storetest.Seed(t)
	for name, s := range map[string]sample{
		"a store's format":             {pageSize: dbfile.PageSize, autoVacuum: "incremental", rows: 300},
		"deep trees and pointer maps":  {pageSize: 512, autoVacuum: "incremental", rows: 1500},
		"several trunks of free pages": {pageSize: 512, autoVacuum: "none", rows: 1500},
		"the largest pages":            {pageSize: 1 << 16, autoVacuum: "none", rows: 40},
		"reserved bytes":               {pageSize: 1024, reserved: 12, autoVacuum: "full", rows: 300},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file, twin := s.build(t, seed, 'x'), s.build(t, seed, 'y')
			if bytes.Equal(file, twin) {
				t.Fatal("SQLite left no deleted byte to clear")
			}
			view := clearedView(t, file)
			if !bytes.Equal(view, clearedView(t, twin)) {
				t.Error("the view depends on deleted rows")
			}
			before, errBefore := readWithSQLite(t, file)
			after, errAfter := readWithSQLite(t, view)
			testkit.NoError(t, errBefore, errAfter)
			if after != before {
				t.Error("the view has other rows than the file")
			}
		})
	}
}

// wantSameToSQLite checks that the view of file has the same rows, or is damaged as file is.
func wantSameToSQLite(t *testing.T, file []byte) (damaged bool) {
	t.Helper()
	before, errBefore := readWithSQLite(t, file)
	after, errAfter := readWithSQLite(t, clearedView(t, file))
	if (errBefore == nil) != (errAfter == nil) || before != after {
		t.Fatalf("got damage %v in the file and %v in its view, same rows %v; want no difference", errBefore, errAfter, before == after)
	}
	return errBefore != nil
}

var smallSample = sample{pageSize: 512, autoVacuum: "incremental", rows: 60}

func TestClearingHidesNoDamage(t *testing.T) {
	t.Parallel()
	seed := storetest.Seed(t)
	rnd, sound := rand.New(rand.NewPCG(seed, 2)), smallSample.build(t, seed, 'x')
	damaged := 0
	for range 300 {
		file := bytes.Clone(sound)
		at := rnd.IntN(len(file))
		if rnd.IntN(3) > 0 { // headers, cell pointers and links are at the start of a page
			at = at/512*512 + rnd.IntN(16)
		}
		file[at] ^= 1 << rnd.IntN(8)
		if wantSameToSQLite(t, file) {
			damaged++
		}
	}
	if damaged < 30 {
		t.Errorf("got %d damaged files; the test needs more", damaged)
	}
}

// A damaged freelist must not make the view erase rows.
func TestPageThatIsFreeAndInUseIsKept(t *testing.T) {
	t.Parallel()
	file := smallSample.build(t, 1, 'x')
	trunk := (pageNumber(file[freelistOffset:]) - 1) * 512
	if trunk < 0 || pageNumber(file[trunk+4:]) == 0 {
		t.Fatal("the sample has no free leaf page")
	}
	const root = 3 // of the table plain
	binary.BigEndian.PutUint32(file[trunk+8:], root)
	testkit.EqualSlices(t, "the root page", clearedView(t, file)[(root-1)*512:root*512], file[(root-1)*512:root*512])
}

func TestClearingStopsWithItsContext(t *testing.T) {
	t.Parallel()
	f := testkit.Must(os.Open(writeTemp(t, smallSample.build(t, 1, 'x'))))
	defer f.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cleared, err := ClearUnused(ctx, f)
	testkit.NoError(t, err)
	cancel()
	testkit.ErrorIs(t, "EachPage", cleared.EachPage(func([]byte, int64, bool) error { return nil }), context.Canceled)
	_, err = ClearUnused(ctx, f)
	testkit.ErrorIs(t, "ClearUnused", err, context.Canceled)
}

// FuzzClearUnused overwrites two places in a sound database, and may truncate it.
func FuzzClearUnused(f *testing.F) {
	sound := smallSample.build(f, 1, 'x')
	f.Add(uint16(0), []byte{}, uint16(0), []byte{}, uint16(0))
	f.Add(uint16(16), []byte{0, 1, 1, 1, 255}, uint16(freelistOffset), []byte{0, 0, 0, 3}, uint16(0))
	f.Add(uint16(1024), []byte{tableLeaf, 1, 252, 0, 1, 0, 10, 0, 0, 10}, uint16(1034), bytes.Repeat([]byte{255}, 9), uint16(700))
	f.Fuzz(func(t *testing.T, at uint16, patch []byte, at2 uint16, patch2 []byte, cut uint16) {
		file := bytes.Clone(sound)
		copy(file[int(at)%len(file):], patch)
		copy(file[int(at2)%len(file):], patch2)
		wantSameToSQLite(t, file[:len(file)-int(cut)%len(file)])
	})
}
