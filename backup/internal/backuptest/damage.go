package backuptest

import (
	"bytes"
	sqldriver "database/sql/driver"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"testing"

	driver "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Flip inverts n bytes of a file, starting at the given offset.
func Flip(t testing.TB, path string, at int64, n int) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, n)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	for i := range b {
		b[i] ^= 0xff
	}
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
}

// OtherStore returns an empty store of key.
func OtherStore(t testing.TB, key wire.PublicKey) *sqlite.Store {
	t.Helper()
	return OpenStore(t, t.TempDir(), key, nil)
}

// ExecSQL executes SQL statements directly on a file.
func ExecSQL(t testing.TB, path string, statements ...string) {
	t.Helper()
	c, err := (&driver.Driver{}).Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, q := range statements {
		s, err := c.Prepare(q)
		if err != nil {
			t.Fatalf("%s: %v", q, err)
		}
		if _, err := s.(sqldriver.StmtExecContext).ExecContext(t.Context(), nil); err != nil {
			t.Fatalf("%s: %v", q, err)
		}
		_ = s.Close()
	}
}

// TruncateFile shortens a file, and ends the test if that fails.
func TruncateFile(t testing.TB, path string, size int64) {
	t.Helper()
	if err := os.Truncate(path, size); err != nil {
		t.Fatal(err)
	}
}

// Find returns the offset of the first occurrence of text in a file.
func Find(t testing.TB, path, text string) int64 {
	t.Helper()
	at := bytes.Index(ReadFile(t, path), []byte(text))
	if at < 0 {
		t.Fatalf("%q is not in %s", text, path)
	}
	return int64(at)
}

// findLast returns the offset of the last occurrence, because migrations leave stale copies
// earlier in the file.
func findLast(t testing.TB, path, text string) int64 {
	t.Helper()
	at := bytes.LastIndex(ReadFile(t, path), []byte(text))
	if at < 0 {
		t.Fatalf("%q is not in %s", text, path)
	}
	return int64(at)
}

// RootPage returns the number of a table's root page.
func RootPage(t testing.TB, path, table string) (page int64) {
	t.Helper()
	c, err := (&driver.Driver{}).Open("file:" + path + "?mode=ro")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	rows, err := c.(sqldriver.QueryerContext).QueryContext(t.Context(), "SELECT rootpage FROM sqlite_schema WHERE name = '"+table+"'", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	row := make([]sqldriver.Value, 1)
	if err := rows.Next(row); err != nil {
		t.Fatal(err)
	}
	return row[0].(int64)
}

// BadFile is a way to damage a backup, the checks that fail with and without its
// manifest, and the expected text.
type BadFile struct {
	Name          string
	Spoil         func(t *testing.T, path string)
	With, Without string
	Says          string
}

// BadFiles are the ways to damage a backup of [FilledStore].
var BadFiles = []BadFile{
	{"a zero-byte file", func(t *testing.T, p string) { TruncateFile(t, p, 0) }, "file", "file", "it is empty"},
	{"a header and no more", func(t *testing.T, p string) { TruncateFile(t, p, 100) }, "sha256, store", "store", "it is truncated"},
	{"half a header", func(t *testing.T, p string) { TruncateFile(t, p, 50) }, "sha256, store", "store", "not an SQLite database"},
	{"the first page", func(t *testing.T, p string) { TruncateFile(t, p, 8192) }, "sha256, store", "store", "it is truncated"},
	{"half of its pages", func(t *testing.T, p string) {
		st, err := os.Stat(p)
		if err != nil {
			t.Fatal(err)
		}
		TruncateFile(t, p, st.Size()/2/8192*8192)
	}, "sha256, store", "store", "it is truncated"},
	{"its last byte is gone", func(t *testing.T, p string) { TruncateFile(t, p, int64(len(ReadFile(t, p))-1)) }, "sha256, store", "store", "it is truncated"},
	{"something after its end", func(t *testing.T, p string) { WriteFile(t, p, append(ReadFile(t, p), "more"...)) }, "sha256, checksum", "checksum", "extra bytes"},
	{"20 flipped bytes in the header", func(t *testing.T, p string) { Flip(t, p, 20, 20) }, "sha256, store", "store", "changed"},
	{"20 flipped bytes in the name of the format", func(t *testing.T, p string) { Flip(t, p, 0, 20) }, "sha256, store", "store", "not an SQLite database"},
	{"20 flipped bytes in the table of tables", func(t *testing.T, p string) { Flip(t, p, findLast(t, p, "CREATE TABLE items"), 20) }, "sha256, store", "store", "it is damaged"},
	{"20 flipped bytes in a page of a tree", func(t *testing.T, p string) { Flip(t, p, 8192*(RootPage(t, p, "totals")-1), 20) }, "sha256, checksum, facts", "checksum, facts", "changed"},
	{"20 flipped bytes in an item's body", func(t *testing.T, p string) { Flip(t, p, Find(t, p, "item-30 item-30 item-30 item-30")+40, 20) },
		"sha256, checksum, items", "checksum, items", "changed"},
	{"20 flipped bytes in the log", func(t *testing.T, p string) { Flip(t, p, Find(t, p, "nothing but a log line"), 20) }, "sha256, checksum", "checksum", "changed"},
	{"20 flipped bytes in a signed record", func(t *testing.T, p string) { Flip(t, p, Find(t, p, `{"enc_pub":"`)+20, 20) }, "sha256, checksum, items, records", "checksum, records", "changed"},
	{"20 flipped bytes in free space", func(t *testing.T, p string) { Flip(t, p, UnusedOffset(t, p), 20) }, "sha256, checksum", "checksum", "changed"},
	{"a text file", func(t *testing.T, p string) { WriteFile(t, p, bytes.Repeat([]byte("no database\n"), 2000)) }, "sha256, store", "store", "not an SQLite database"},
	{"another program's database", func(t *testing.T, p string) {
		_ = os.Remove(p)
		ExecSQL(t, p, "CREATE TABLE cats (name TEXT)", "INSERT INTO cats VALUES ('Tom')")
	}, "sha256, store", "store", "another program's database"},
	{"another program's database with our number in it", func(t *testing.T, p string) {
		_ = os.Remove(p)
		ExecSQL(t, p, "CREATE TABLE cats (name TEXT)", fmt.Sprintf("PRAGMA application_id = %d", 0x4d425852))
	}, "sha256, store", "store", "it is empty or another program's database"},
	{"a view in the place of a table", func(t *testing.T, p string) {
		ExecSQL(t, p, "DROP TABLE meta", "CREATE VIEW meta AS WITH RECURSIVE n(k) AS (SELECT 1 UNION ALL SELECT k FROM n) SELECT k, k AS v FROM n")
	}, "sha256, store", "store", "it is empty or another program's database"},
	{"a trigger of somebody's", func(t *testing.T, p string) {
		ExecSQL(t, p, "CREATE TRIGGER evil AFTER INSERT ON items BEGIN DELETE FROM enrolments; END")
	}, "sha256, store", "store", "do not match schema"},
	{"another relay's store", func(t *testing.T, p string) {
		_ = os.Remove(p)
		if err := OtherStore(t, Key("another").Public()).Copy(t.Context(), p, sqlite.CopyOptions{}); err != nil {
			t.Fatal(err)
		}
	}, "sha256, relay key, facts, items", "relay key", "it is another relay's store"},
	{"an older backup under this one's name", func(t *testing.T, p string) {
		_ = os.Remove(p)
		if err := OtherStore(t, RelayKey).Copy(t.Context(), p, sqlite.CopyOptions{}); err != nil {
			t.Fatal(err)
		}
	}, "sha256, facts, items", "", "the manifest says"},
	{"a newer schema", func(t *testing.T, p string) { ExecSQL(t, p, "UPDATE meta SET v = 99 WHERE k = 'schema_version'") }, "sha256, store", "store", "newer agentmbx"},
	{"no schema", func(t *testing.T, p string) { ExecSQL(t, p, "DELETE FROM meta WHERE k = 'schema_version'") }, "sha256, store", "store", "no schema"},
	{"no epoch", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM meta WHERE k = 'epoch'")
	}, "sha256, facts", "facts", "epoch, heartbeat or totals are missing"},
	{"an item that was deleted", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM items WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, integrity", "integrity", "counter"},
	{"an item that was changed", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET wire = CAST(zeroblob(bytes) AS BLOB) WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, items", "items", "does not match its stored hash"},
	{"a sender list that nobody signed", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE sender_lists SET sig = (SELECT sig FROM enc_ad_records)")
	}, "sha256, items, records", "records", "sender list"},
	{"a rotation of another key", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM listed_senders", "DELETE FROM sender_lists", "UPDATE rotations SET new_pubkey = zeroblob(32)")
	}, "sha256, items, records", "records", "key rotation"},
	{"a last sign of life after the year 9999", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 9223372036854775807 WHERE k = 'heartbeat'")
	}, "sha256, times", "times", "in heartbeat"},
	{"a last sign of life before 1970", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = -1 WHERE k = 'heartbeat'")
	}, "sha256, times", "times", "in heartbeat"},
	{"a birth after the year 9999", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 253402300800000 WHERE k = 'created_at'")
	}, "sha256, times", "times", "in created_at"},
	{"an expiry clock after the year 9999", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 253402300800000 WHERE k = 'expiry_from'")
	}, "sha256, times", "times", "in expiry_from"},
	{"items from before 1970", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET accepted_at = -1", "UPDATE seqs SET oldest = -1 WHERE oldest IS NOT NULL")
	}, "sha256, items, times", "times", "19 times"},
	{"an item that expires after the year 9999", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET expires_at = 253402300800000 WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, items, times", "times", "1 times"},
	{"an item that was held in the year 292 million", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE quarantine SET held_at = 9223372036854775807")
	}, "sha256, items, times", "times", "in held"},
	{"a host that enrolled before 1970", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE enrolments SET enrolled_at = -9223372036854775808 WHERE revoked_at IS NULL")
	}, "sha256, items, times", "times", "in enrolments"},
	{"a log of the future", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "UPDATE ops SET at = 9223372036854775807")
	}, "sha256, times", "times", "in ops"},
	{"a run of the future", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "INSERT INTO job_runs VALUES (1, 'x', 'x', 'x', 1, 9223372036854775807, 'ok', '')")
	}, "sha256, times", "times", "in job_runs"},
	{"a host that was seen in the future", func(t *testing.T, p string) {
		ExecSQL(t, p, "PRAGMA user_version = 0", "INSERT INTO last_seen VALUES (zeroblob(32), 253402300800000)")
	}, "sha256, times", "times", "in last_seen"},
	{"a log beside it", func(t *testing.T, p string) { WriteFile(t, p+"-wal", []byte("x")) }, "file", "file", "a store that is in use"},
	{"a journal beside it", func(t *testing.T, p string) { WriteFile(t, p+"-journal", []byte("x")) }, "file", "file", "a store that is in use"},
	{"a folder", func(t *testing.T, p string) {
		if err := errors.Join(os.Remove(p), os.Mkdir(p, 0o700)); err != nil {
			t.Fatal(err)
		}
	}, "file", "file", "it is a folder"},
	{"a symbolic link", func(t *testing.T, p string) {
		if err := errors.Join(os.Rename(p, p+".real"), os.Symlink(p+".real", p)); err != nil {
			t.Fatal(err)
		}
	}, "file", "file", "it is a symbolic link"},
	{"a link to nothing", func(t *testing.T, p string) {
		if err := errors.Join(os.Remove(p), os.Symlink(p+".gone", p)); err != nil {
			t.Fatal(err)
		}
	}, "file", "file", "it is a symbolic link"},
}

// UnusedOffset returns the offset of unused bytes in a page, which SQLite's integrity check ignores.
func UnusedOffset(t testing.TB, path string) int64 {
	t.Helper()
	b := ReadFile(t, path)
	for at := len(b) - 8192; at > 8192; at -= 8192 {
		if b[at] == 13 { // a table leaf page
			if free := at + 8 + 2*int(binary.BigEndian.Uint16(b[at+3:])) + 100; bytes.Equal(b[free:free+40], make([]byte, 40)) {
				return int64(free)
			}
		}
	}
	t.Fatal("no page has free space")
	return 0
}
