package backup

import (
	"bytes"
	"context"
	sqldriver "database/sql/driver"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	driver "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// flip inverts n bytes of a file, starting at the given offset.
func flip(t testing.TB, path string, at int64, n int) {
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

func otherStore(t testing.TB, key wire.PublicKey) *sqlite.Store {
	t.Helper()
	return backuptest.OpenStore(t, t.TempDir(), key, nil)
}

// execSQL executes SQL statements directly on a file.
func execSQL(t testing.TB, path string, statements ...string) {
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

func truncateFile(t testing.TB, path string, size int64) {
	t.Helper()
	if err := os.Truncate(path, size); err != nil {
		t.Fatal(err)
	}
}

// find returns the offset of the first occurrence of text in a file.
func find(t testing.TB, path, text string) int64 {
	t.Helper()
	at := bytes.Index(backuptest.ReadFile(t, path), []byte(text))
	if at < 0 {
		t.Fatalf("%q is not in %s", text, path)
	}
	return int64(at)
}

// findLast returns the offset of the last occurrence, because migrations leave stale copies
// earlier in the file.
func findLast(t testing.TB, path, text string) int64 {
	t.Helper()
	at := bytes.LastIndex(backuptest.ReadFile(t, path), []byte(text))
	if at < 0 {
		t.Fatalf("%q is not in %s", text, path)
	}
	return int64(at)
}

// rootPage returns the number of a table's root page.
func rootPage(t testing.TB, path, table string) (page int64) {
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

// badFile is a way to damage a backup, the checks that fail with and without its
// manifest, and the expected text.
type badFile struct {
	name          string
	spoil         func(t *testing.T, path string)
	with, without string
	says          string
}

var badFiles = []badFile{
	{"a zero-byte file", func(t *testing.T, p string) { truncateFile(t, p, 0) }, "file", "file", "it is empty"},
	{"a header and no more", func(t *testing.T, p string) { truncateFile(t, p, 100) }, "sha256, store", "store", "it is truncated"},
	{"half a header", func(t *testing.T, p string) { truncateFile(t, p, 50) }, "sha256, store", "store", "not an SQLite database"},
	{"the first page", func(t *testing.T, p string) { truncateFile(t, p, 8192) }, "sha256, store", "store", "it is truncated"},
	{"half of its pages", func(t *testing.T, p string) {
		st, err := os.Stat(p)
		if err != nil {
			t.Fatal(err)
		}
		truncateFile(t, p, st.Size()/2/8192*8192)
	}, "sha256, store", "store", "it is truncated"},
	{"its last byte is gone", func(t *testing.T, p string) { truncateFile(t, p, int64(len(backuptest.ReadFile(t, p))-1)) }, "sha256, store", "store", "it is truncated"},
	{"something after its end", func(t *testing.T, p string) { backuptest.WriteFile(t, p, append(backuptest.ReadFile(t, p), "more"...)) }, "sha256, checksum", "checksum", "extra bytes"},
	{"20 flipped bytes in the header", func(t *testing.T, p string) { flip(t, p, 20, 20) }, "sha256, store", "store", "changed"},
	{"20 flipped bytes in the name of the format", func(t *testing.T, p string) { flip(t, p, 0, 20) }, "sha256, store", "store", "not an SQLite database"},
	{"20 flipped bytes in the table of tables", func(t *testing.T, p string) { flip(t, p, findLast(t, p, "CREATE TABLE items"), 20) }, "sha256, store", "store", "it is damaged"},
	{"20 flipped bytes in a page of a tree", func(t *testing.T, p string) { flip(t, p, 8192*(rootPage(t, p, "totals")-1), 20) }, "sha256, checksum, facts", "checksum, facts", "changed"},
	{"20 flipped bytes in an item's body", func(t *testing.T, p string) { flip(t, p, find(t, p, "item-30 item-30 item-30 item-30")+40, 20) },
		"sha256, checksum, items", "checksum, items", "changed"},
	{"20 flipped bytes in the log", func(t *testing.T, p string) { flip(t, p, find(t, p, "nothing but a log line"), 20) }, "sha256, checksum", "checksum", "changed"},
	{"20 flipped bytes in a signed record", func(t *testing.T, p string) { flip(t, p, find(t, p, `{"enc_pub":"`)+20, 20) }, "sha256, checksum, items, records", "checksum, records", "changed"},
	{"20 flipped bytes in free space", func(t *testing.T, p string) { flip(t, p, freeSpace(t, p), 20) }, "sha256, checksum", "checksum", "changed"},
	{"a text file", func(t *testing.T, p string) { backuptest.WriteFile(t, p, bytes.Repeat([]byte("no database\n"), 2000)) }, "sha256, store", "store", "not an SQLite database"},
	{"another program's database", func(t *testing.T, p string) {
		_ = os.Remove(p)
		execSQL(t, p, "CREATE TABLE cats (name TEXT)", "INSERT INTO cats VALUES ('Tom')")
	}, "sha256, store", "store", "another program's database"},
	{"another program's database with our number in it", func(t *testing.T, p string) {
		_ = os.Remove(p)
		execSQL(t, p, "CREATE TABLE cats (name TEXT)", fmt.Sprintf("PRAGMA application_id = %d", 0x4d425852))
	}, "sha256, store", "store", "it is empty or another program's database"},
	{"a view in the place of a table", func(t *testing.T, p string) {
		execSQL(t, p, "DROP TABLE meta", "CREATE VIEW meta AS WITH RECURSIVE n(k) AS (SELECT 1 UNION ALL SELECT k FROM n) SELECT k, k AS v FROM n")
	}, "sha256, store", "store", "it is empty or another program's database"},
	{"a trigger of somebody's", func(t *testing.T, p string) {
		execSQL(t, p, "CREATE TRIGGER evil AFTER INSERT ON items BEGIN DELETE FROM enrolments; END")
	}, "sha256, store", "store", "do not match schema"},
	{"another relay's store", func(t *testing.T, p string) {
		_ = os.Remove(p)
		if err := otherStore(t, backuptest.Key("another").Public()).Copy(t.Context(), p, sqlite.CopyOptions{}); err != nil {
			t.Fatal(err)
		}
	}, "sha256, relay key, facts, items", "relay key", "it is another relay's store"},
	{"an older backup under this one's name", func(t *testing.T, p string) {
		_ = os.Remove(p)
		if err := otherStore(t, relayKey).Copy(t.Context(), p, sqlite.CopyOptions{}); err != nil {
			t.Fatal(err)
		}
	}, "sha256, facts, items", "", "the manifest says"},
	{"a newer schema", func(t *testing.T, p string) { execSQL(t, p, "UPDATE meta SET v = 99 WHERE k = 'schema_version'") }, "sha256, store", "store", "newer agentmbx"},
	{"no schema", func(t *testing.T, p string) { execSQL(t, p, "DELETE FROM meta WHERE k = 'schema_version'") }, "sha256, store", "store", "no schema"},
	{"no epoch", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM meta WHERE k = 'epoch'")
	}, "sha256, facts", "facts", "epoch, heartbeat or totals are missing"},
	{"an item that was deleted", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM items WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, integrity", "integrity", "counter"},
	{"an item that was changed", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET wire = CAST(zeroblob(bytes) AS BLOB) WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, items", "items", "does not match its stored hash"},
	{"a sender list that nobody signed", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE sender_lists SET sig = (SELECT sig FROM enc_ad_records)")
	}, "sha256, items, records", "records", "sender list"},
	{"a rotation of another key", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "DELETE FROM listed_senders", "DELETE FROM sender_lists", "UPDATE rotations SET new_pubkey = zeroblob(32)")
	}, "sha256, items, records", "records", "key rotation"},
	{"a last sign of life after the year 9999", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 9223372036854775807 WHERE k = 'heartbeat'")
	}, "sha256, times", "times", "in heartbeat"},
	{"a last sign of life before 1970", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = -1 WHERE k = 'heartbeat'")
	}, "sha256, times", "times", "in heartbeat"},
	{"a birth after the year 9999", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 253402300800000 WHERE k = 'created_at'")
	}, "sha256, times", "times", "in created_at"},
	{"an expiry clock after the year 9999", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE meta SET v = 253402300800000 WHERE k = 'expiry_from'")
	}, "sha256, times", "times", "in expiry_from"},
	{"items from before 1970", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET accepted_at = -1", "UPDATE seqs SET oldest = -1 WHERE oldest IS NOT NULL")
	}, "sha256, items, times", "times", "19 times"},
	{"an item that expires after the year 9999", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE items SET expires_at = 253402300800000 WHERE seq = (SELECT max(seq) FROM items)")
	}, "sha256, items, times", "times", "1 times"},
	{"an item that was held in the year 292 million", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE quarantine SET held_at = 9223372036854775807")
	}, "sha256, items, times", "times", "in held"},
	{"a host that enrolled before 1970", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE enrolments SET enrolled_at = -9223372036854775808 WHERE revoked_at IS NULL")
	}, "sha256, items, times", "times", "in enrolments"},
	{"a log of the future", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "UPDATE ops SET at = 9223372036854775807")
	}, "sha256, times", "times", "in ops"},
	{"a run of the future", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "INSERT INTO job_runs VALUES (1, 'x', 'x', 'x', 1, 9223372036854775807, 'ok', '')")
	}, "sha256, times", "times", "in job_runs"},
	{"a host that was seen in the future", func(t *testing.T, p string) {
		execSQL(t, p, "PRAGMA user_version = 0", "INSERT INTO last_seen VALUES (zeroblob(32), 253402300800000)")
	}, "sha256, times", "times", "in last_seen"},
	{"a log beside it", func(t *testing.T, p string) { backuptest.WriteFile(t, p+"-wal", []byte("x")) }, "file", "file", "a store that is in use"},
	{"a journal beside it", func(t *testing.T, p string) { backuptest.WriteFile(t, p+"-journal", []byte("x")) }, "file", "file", "a store that is in use"},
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

// freeSpace returns the offset of unused bytes in a page, which SQLite's integrity check ignores.
func freeSpace(t testing.TB, path string) int64 {
	t.Helper()
	b := backuptest.ReadFile(t, path)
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

// Each kind of bad file fails the expected checks, with and without its manifest.
func TestVerifyBadFiles(t *testing.T) {
	s := filledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for _, c := range badFiles {
		for _, receipt := range []bool{true, false} {
			name, want := c.name+" with its receipt", c.with
			if !receipt {
				name, want = c.name+" alone", c.without
			}
			t.Run(name, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "backup.db")
				backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
				if receipt {
					backuptest.WriteFile(t, path+".json", backuptest.ReadFile(t, good.File+".json"))
				}
				c.spoil(t, path)
				before := namesIn(t, filepath.Dir(path))
				r, err := Verify(t.Context(), path, VerifyOptions{Key: relayKey, Now: testkit.NewClock(day0).Now})
				if err != nil {
					t.Fatal(err)
				}
				if got := failedChecks(r); got != want || r.Good != (want == "") {
					t.Errorf("got failures %q, good %v; want %q: %+v", got, r.Good, want, r.Checks)
				}
				if texts := fmt.Sprint(r.Checks); want != "" && !strings.Contains(texts, c.says) && receipt {
					t.Errorf("got %s; want %q in it", texts, c.says)
				}
				if (r.Err() == nil) != r.Good || !r.Good && !errors.Is(r.Err(), ErrBad) {
					t.Errorf("got %v; want ErrBad for a bad file", r.Err())
				}
				if got := namesIn(t, filepath.Dir(path)); fmt.Sprint(got) != fmt.Sprint(before) {
					t.Errorf("got %v beside the file; want %v", got, before)
				}
			})
		}
	}
}

// These files pass SQLite's integrity check, so only the additional checks can reject them.
func TestVerifyFindsWhatIntegrityCheckMisses(t *testing.T) {
	s := filledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for _, name := range []string{
		"20 flipped bytes in free space", "20 flipped bytes in an item's body", "a newer schema", "another program's database",
		"an item that was changed", "another relay's store",
	} {
		i := slices.IndexFunc(badFiles, func(c badFile) bool { return c.name == name })
		if i < 0 {
			t.Fatalf("badFiles has no case %q", name)
		}
		c := badFiles[i]
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		c.spoil(t, path)
		if got := integrityCheck(t, path); got != "ok" {
			t.Errorf("%s: got %q from integrity_check; want ok, or this shows nothing", c.name, got)
		}
		if r, err := Verify(t.Context(), path, VerifyOptions{Key: relayKey}); err != nil || r.Good {
			t.Errorf("%s: got good %v, %v; want a bad file", c.name, r.Good, err)
		}
	}
}

func integrityCheck(t testing.TB, path string) string {
	t.Helper()
	c, err := (&driver.Driver{}).Open("file:" + path + "?immutable=1")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	st, err := c.Prepare("PRAGMA integrity_check")
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	rows, err := st.(sqldriver.StmtQueryContext).QueryContext(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	row := make([]sqldriver.Value, 1)
	if err := rows.Next(row); err != nil && err != io.EOF {
		t.Fatal(err)
	}
	return fmt.Sprint(row[0])
}

// A good backup passes every check, with or without its manifest and an expected key. A
// missing file is an error.
func TestVerifyGoodFile(t *testing.T) {
	s := filledStore(t, t.TempDir())
	f := folderOf(t, s)
	good := takeBackup(t, f, s)
	all := "file, receipt, sha256, store, checksum, relay key, facts, integrity, items, records, times, date"
	alone := filepath.Join(t.TempDir(), "elsewhere.db")
	backuptest.WriteFile(t, alone, backuptest.ReadFile(t, good.File))
	for _, path := range []string{good.File, alone} {
		for _, key := range []wire.PublicKey{relayKey, {}} {
			r, err := Verify(t.Context(), path, VerifyOptions{Key: key})
			var got []string
			for _, c := range r.Checks {
				got = append(got, c.Name)
			}
			if err != nil || !r.Good || strings.Join(got, ", ") != all || r.Contents != good.Contents || r.SHA256 != good.SHA256 || r.Totals.Items != 20 || r.Rows["items"] != 19 {
				t.Errorf("%s: got %+v, %v; want every check to pass", path, r, err)
			}
		}
	}
	if _, err := Verify(t.Context(), filepath.Join(f.Dir, "none.db"), VerifyOptions{}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: got %v; want that it does not exist", err)
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if r, err := Verify(ctx, good.File, VerifyOptions{}); !errors.Is(err, context.Canceled) || r.Good {
		t.Errorf("stopped: got good %v, %v; want no verdict", r.Good, err)
	}
}

// A live store's database is refused before it is opened, because closing the file would
// release the process's locks on it.
func TestVerifyLiveStore(t *testing.T) {
	s := filledStore(t, t.TempDir())
	r, err := Verify(t.Context(), filepath.Join(s.Dir(), sqlite.FileName), VerifyOptions{Key: relayKey})
	if err != nil || failedChecks(r) != "file" || r.SHA256 != "" || !strings.Contains(r.Fault(), "store that is in use") {
		t.Errorf("got %+v, %v; want it refused unread", r, err)
	}
	putItem(t, s, backuptest.Key("beta").Public(), "after", 100)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	r, err = Verify(t.Context(), filepath.Join(s.Dir(), sqlite.FileName), VerifyOptions{Key: relayKey})
	if err != nil || !r.Good || !strings.Contains(fmt.Sprint(r.Checks), "none: the file was not written by") {
		t.Errorf("at rest: got %+v, %v; want it good, without a checksum", r, err)
	}
}

// A store that was started from a backup must not keep the backup's checksum.
func TestVerifyStoreFromABackup(t *testing.T) {
	s := filledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	dir := t.TempDir()
	backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), backuptest.ReadFile(t, good.File))
	grown := openStore(t, dir)
	putItem(t, grown, backuptest.Key("beta").Public(), "newer", 5000)
	if err := grown.Close(); err != nil {
		t.Fatal(err)
	}
	if r, err := Verify(t.Context(), filepath.Join(dir, sqlite.FileName), VerifyOptions{Key: relayKey}); err != nil || !r.Good {
		t.Errorf("got %+v, %v; want it good", r, err)
	}
}

// A backup dated in the future gets a warning but is not refused, because it may be the only one.
func TestVerifyFutureIsAWarning(t *testing.T) {
	s := filledStore(t, t.TempDir())
	f := folderOf(t, s)
	f.Now = testkit.NewClock(day0.AddDate(0, 0, 40)).Now
	good := takeBackup(t, f, s)
	r, err := Verify(t.Context(), good.File, VerifyOptions{Key: relayKey, Now: testkit.NewClock(day0).Now})
	last := r.Checks[len(r.Checks)-1]
	if err != nil || !r.Good || last.Name != CheckDate || !strings.Contains(last.Text, "WARNING") {
		t.Errorf("got %+v, %v; want a good file with a warning", r, err)
	}
}

// An invalid manifest fails its own check, and the backup is still verified.
func TestVerifyBadManifest(t *testing.T) {
	s := filledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	text := string(backuptest.ReadFile(t, good.File+".json"))
	for name, receipt := range map[string]string{
		"empty":             "",
		"no JSON":           "relay backup",
		"huge":              text + strings.Repeat(" ", maxManifestBytes),
		"another type":      strings.Replace(text, "relay-backup", "relay-restore", 1),
		"a newer one":       strings.Replace(text, `"v": 1`, `"v": 2`, 1),
		"a member twice":    strings.Replace(text, `"v": 1,`, `"v": 1, "v": 1,`, 1),
		"a number too big":  strings.Replace(text, `"n": 1`, `"n": 9223372036854775807`, 1),
		"a negative number": strings.Replace(text, `"n": 1`, `"n": -1`, 1),
		"a hash in capital": strings.Replace(text, good.SHA256, strings.ToUpper(good.SHA256), 1),
		"another key's":     strings.Replace(text, good.Fingerprint, backuptest.Key("x").Public().Fingerprint(), 1),
		"no file":           strings.Replace(text, good.File, "", 1),
	} {
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		backuptest.WriteFile(t, path+".json", []byte(receipt))
		r, err := Verify(t.Context(), path, VerifyOptions{Key: relayKey})
		if err != nil || failedChecks(r) != "receipt" {
			t.Errorf("%s: got %q, %v; want a bad receipt alone: %+v", name, failedChecks(r), err, r.Checks)
		}
	}
	path := filepath.Join(t.TempDir(), "backup.db")
	backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
	if err := os.Mkdir(path+".json", 0o700); err != nil {
		t.Fatal(err)
	}
	if r, err := Verify(t.Context(), path, VerifyOptions{Key: relayKey}); err != nil || failedChecks(r) != "receipt" {
		t.Errorf("a folder: got %q, %v; want a bad receipt", failedChecks(r), err)
	}
}

// Each wrong field of a manifest fails the expected check.
func TestVerifyLyingReceipt(t *testing.T) {
	s := filledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for name, c := range map[string]struct {
		lie  func(*Manifest)
		want string
	}{
		"the size":     {func(r *Manifest) { r.Bytes++ }, "sha256"},
		"the hash":     {func(r *Manifest) { r.SHA256 = r.Contents }, "sha256"},
		"the epoch":    {func(r *Manifest) { r.Epoch = "another" }, "facts"},
		"the items":    {func(r *Manifest) { r.Items++ }, "facts"},
		"the hosts":    {func(r *Manifest) { r.Enrolments-- }, "facts"},
		"the schema":   {func(r *Manifest) { r.Schema = 1 }, "facts"},
		"the contents": {func(r *Manifest) { r.Contents = r.SHA256 }, "items"},
		"the key": {func(r *Manifest) {
			k := backuptest.Key("another").Public()
			r.RelayKey, r.Fingerprint = k.String(), k.Fingerprint()
		}, "facts"},
		"encryption": {func(r *Manifest) { r.Encrypted, r.PlainSHA256 = true, r.SHA256 }, "receipt"},
	} {
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		lying := good
		c.lie(&lying)
		b, err := lying.encode()
		if err != nil {
			t.Fatal(err)
		}
		backuptest.WriteFile(t, path+".json", b)
		if r, err := Verify(t.Context(), path, VerifyOptions{Key: relayKey}); err != nil || failedChecks(r) != c.want {
			t.Errorf("%s: got %q, %v; want %s", name, failedChecks(r), err, c.want)
		}
	}
}

// A store that has not been served for days has an old heartbeat, so the manifest's later
// time takes precedence.
func TestTakenAt(t *testing.T) {
	beat := day0
	for _, tt := range []struct {
		name    string
		receipt *Manifest
		want    time.Time
	}{
		{"no receipt", nil, beat},
		{"taken later", &Manifest{At: beat.Add(72 * time.Hour)}, beat.Add(72 * time.Hour)},
		{"by a clock that was behind", &Manifest{At: beat.Add(-time.Hour)}, beat},
	} {
		r := Report{Receipt: tt.receipt}
		r.Info.Heartbeat = beat
		if got := r.TakenAt(); !got.Equal(tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, got, tt.want)
		}
	}
}
