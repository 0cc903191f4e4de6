package sqlite

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const fixtureDir = "testdata/typescript-relay"

// fixtureNow is a time soon after the fixture's relay was stopped.
var fixtureNow = time.Date(2026, 11, 20, 9, 0, 0, 0, time.UTC)

func fixtureKey(t *testing.T) wire.PublicKey {
	t.Helper()
	k, err := wire.ParseKeyFile(readFile(t, filepath.Join(fixtureDir, "relay.key")))
	if err != nil {
		t.Fatal(err)
	}
	return k.Public()
}

// newTSStore copies the fixture and runs statements on the copy.
func newTSStore(t *testing.T, statements ...string) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "relay.db")
	writeFile(t, file, readFile(t, filepath.Join(fixtureDir, "relay.db")))
	db, err := sql.Open("sqlite", file)
	if err != nil {
		t.Fatal(err)
	}
	for _, q := range statements {
		if _, err := db.Exec(q); err != nil {
			t.Fatalf("%s: %v", q, err)
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	return file
}

func importOptions(t *testing.T, file, dir string) ImportOptions {
	t.Helper()
	return ImportOptions{File: file, Dir: dir, Key: fixtureKey(t), Actor: "test", Now: func() time.Time { return fixtureNow }, Free: ampleDisk}
}

// importInto runs Import while holding the lock of o.Dir.
func importInto(t *testing.T, o ImportOptions) (store.Imported, error) {
	t.Helper()
	o.Lock = mustLock(t, o.Dir)
	defer mustRelease(t, o.Lock)
	return Import(t.Context(), o)
}

type expectedItem struct {
	Target     wire.PublicKey
	Seq        int64
	Kind       string
	ID         string `json:"item_id"`
	Sender     wire.PublicKey
	SenderHost string `json:"sender_host"`
	Hash       string
	At         time.Time
	Expires    *time.Time
}

type expectedStore struct {
	Epoch string
	Acked int64 `json:"acked_through_home"`
	Home  int64 `json:"head_home"`
	Work  int64 `json:"head_work"`
	Items []expectedItem
}

func expected(t *testing.T) (e expectedStore) {
	t.Helper()
	if err := json.Unmarshal(readFile(t, filepath.Join(fixtureDir, "expected.json")), &e); err != nil {
		t.Fatal(err)
	}
	return e
}

// TestImportOfTheFixture compares the new store with expected.json and with the fixture's
// other known contents.
func TestImportOfTheFixture(t *testing.T) {
	t.Parallel()
	dir, want := t.TempDir(), expected(t)
	result, err := importInto(t, importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir))
	if err != nil {
		t.Fatal(err)
	}
	counts := store.Imported{V: 1, Type: "relay-import", At: fixtureNow, Actor: "test", Source: filepath.Join(fixtureDir, "relay.db"), Schema: 2,
		RelayKey: fixtureKey(t).String(), Fingerprint: "2241-28fe-77cd-67ad", Epoch: result.Epoch, SourceEpoch: want.Epoch, LastSign: time.UnixMilli(1795161660000).UTC(),
		Enrolments: 3, Revoked: 1, SenderLists: 1, EncAds: 1, EncAdRecords: 1, Items: 6, ItemBytes: 5*809 + 247, Dedup: 7, Queues: 2, Acked: 1,
		LogLines: 1, RestoredPaths: 1, Warnings: result.Warnings}
	if got, want := fmt.Sprintf("%+v", result), fmt.Sprintf("%+v", counts); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if st, err := os.Stat(filepath.Join(dir, FileName)); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the new store: %v, %v; want mode 0600", st, err)
	}
	o := testOptions(dir)
	o.Key = fixtureKey(t)
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	home, work := want.Items[0].Target, want.Items[5].Target
	err = s.View(t.Context(), func(r store.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		if in.Epoch == want.Epoch || in.Epoch != result.Epoch || !in.Heartbeat.Equal(fixtureNow) || in.ExpiryFrom.Format(time.RFC3339Nano) != "2026-11-20T08:00:02.5Z" ||
			in.CreatedAt.Format(time.RFC3339) != "2026-11-20T08:00:00Z" {
			t.Errorf("meta: got %+v", in)
		}
		var items []store.Item
		for _, target := range []wire.PublicKey{home, work} {
			if err := r.Page(target, 0, 100, func(it store.Item) bool { items = append(items, it); return true }); err != nil {
				return err
			}
		}
		if len(items) != len(want.Items) {
			t.Fatalf("got %d items; want %d", len(items), len(want.Items))
		}
		for n, w := range want.Items {
			got := items[n]
			expires := w.Expires == nil && got.ExpiresAt.IsZero() || w.Expires != nil && w.Expires.Equal(got.ExpiresAt)
			if got.Target != w.Target || got.Seq != w.Seq || got.Kind != w.Kind || got.ID != w.ID || got.Sender != w.Sender || got.SenderHost != w.SenderHost ||
				hex.EncodeToString(got.Hash[:]) != w.Hash || wire.HashHex(got.Wire) != w.Hash || !got.AcceptedAt.Equal(w.At) || !expires {
				t.Errorf("item %d: got %+v; want %+v", n, got, w)
			}
		}
		for _, target := range []wire.PublicKey{home, work} {
			q, err := r.Queue(target)
			i := slices.IndexFunc(items, func(it store.Item) bool { return it.Target == target })
			if err != nil || (i < 0) != q.Oldest.IsZero() || i >= 0 && !q.Oldest.Equal(items[i].AcceptedAt) || q.Held.Items != 0 {
				t.Errorf("queue: got %+v, %v; want the time of its first item", q, err)
			}
			if list, err := r.ByFingerprint(target.Fingerprint(), 2); err != nil || len(list) != 1 {
				t.Errorf("by fingerprint: got %+v, %v; want the host", list, err)
			}
		}
		for target, head := range map[wire.PublicKey]int64{home: want.Home, work: want.Work} {
			if got, err := r.Head(target); err != nil || got != head {
				t.Errorf("head: got %d, %v; want %d", got, err, head)
			}
		}
		if got, err := r.Acked(home); err != nil || got != want.Acked {
			t.Errorf("acked: got %d, %v; want %d", got, err, want.Acked)
		}
		d, err := r.Dedup(work, "01JB2Q3R4S5T6V7W8X9YZAB001", home)
		if err != nil || d.Seq != want.Acked || !strings.HasPrefix(hex.EncodeToString(d.Hash[:]), "d3a31206") {
			t.Errorf("dedup of the acked item: got %+v, %v", d, err)
		}
		if listed, named, err := r.Accepts(home, work); err != nil || !listed || !named {
			t.Errorf("home's list: got %t, %t, %v; want one that names work", listed, named, err)
		}
		if k, err := r.EncKey(home); err != nil || k.EncPub != "u7II+UVSif3nm6E0SapmyhB0gmjkvk9G9s/qKyIBPUg=" {
			t.Errorf("v1 key: got %+v, %v", k, err)
		}
		if ad, err := r.EncAd(home); err != nil || !json.Valid(ad.Record) || !home.Verify(ad.Record, ad.Sig) {
			t.Errorf("v2 ad: got %+v, %v", ad, err)
		}
		if b, err := r.State("restored_paths"); err != nil || string(b) != `{"/data/backups/old.db":"2026-11-19T00:00:00Z"}` {
			t.Errorf("restored paths: got %s, %v", b, err)
		}
		if b, err := r.State("job-wanted:backup"); err != nil || string(b) != `"an import"` {
			t.Errorf("wanted backup: got %s, %v", b, err)
		}
		log, err := r.Log("", 0, 10)
		if err != nil || len(log) != 2 || log[0].Op != "import" || log[1].Op != "backup" ||
			string(log[1].Receipt) != `{"v": 1, "type": "relay-backup", "at": "2026-11-20T08:00:30.000Z"}` {
			t.Errorf("log: got %+v, %v", log, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	wantOnly(t, dir, "relay.db", "relay.db-shm", "relay.db-wal", "relay.lock", "reserve")
}

// wantOnly fails the test unless dir contains exactly names.
func wantOnly(t *testing.T, dir string, names ...string) {
	t.Helper()
	if got := dirEntries(t, dir); strings.Join(got, " ") != strings.Join(names, " ") {
		t.Errorf("the folder holds %v; want %v", got, names)
	}
}

// schema1 holds the statements that downgrade the fixture to schema 1.
var schema1 = []string{
	"UPDATE meta SET v = '1' WHERE k = 'schema_version'",
	"DELETE FROM meta WHERE k IN ('heartbeat', 'expiry_from', 'restored_paths')",
	"DROP TABLE enc_ad_records", "DROP TABLE ops",
	"ALTER TABLE items DROP COLUMN sender_host", "ALTER TABLE items DROP COLUMN expires_at",
	"ALTER TABLE enc_ads DROP COLUMN host_name",
}

func TestImportOfSchema1(t *testing.T) {
	t.Parallel()
	dir, want := t.TempDir(), expected(t)
	result, err := importInto(t, importOptions(t, newTSStore(t, schema1...), dir))
	if err != nil {
		t.Fatal(err)
	}
	if result.Schema != 1 || result.Items != 6 || result.EncAds != 1 || result.EncAdRecords != 0 || result.LogLines != 0 || !result.LastSign.IsZero() || len(result.Warnings) != 0 {
		t.Errorf("got %+v", result)
	}
	o := testOptions(dir)
	o.Key = fixtureKey(t)
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	if err := s.View(t.Context(), func(r store.Reader) error {
		in, err := r.Info()
		if err != nil || !in.ExpiryFrom.Equal(fixtureNow) {
			t.Errorf("got expiry from %s, %v; want from the import on", in.ExpiryFrom, err)
		}
		return r.Page(want.Items[0].Target, 0, 1, func(it store.Item) bool {
			if it.SenderHost != "work" || !it.ExpiresAt.IsZero() {
				t.Errorf("got %+v; want the name of its sender's enrolment, and no expiry", it)
			}
			return true
		})
	}); err != nil {
		t.Fatal(err)
	}
}

// An import warns about data that it skips, adds missing dedup rows, and accepts sender
// lists that the old relay's rotations moved.
func TestImportOddities(t *testing.T) {
	t.Parallel()
	stranger, home := "G3flv64QxS6VsmLG8M7/JF3yU72xBnLhrlePh3fFASo=", "GRSk+RixrMyVG2FtIphVfZFE9hSj/TODWe1qALH5PK8="
	file := newTSStore(t,
		"CREATE TABLE plugins (x)", "ALTER TABLE seqs ADD COLUMN colour TEXT", "INSERT INTO meta VALUES ('motd', 'hello')",
		"DELETE FROM dedup WHERE item_id LIKE '%B003'",
		"UPDATE enc_ads SET sig = replace(sig, 'U', 'V')",
		"UPDATE items SET accepted_at = '2026-11-20T08:00:03.0009Z' WHERE item_id LIKE '%B003'",
		// home rotated to another key, which took over its sender list
		"UPDATE enrolments SET account = 'acme', revoked_at = CASE host_pubkey WHEN '"+home+"' THEN '2026-11-20T08:00:20.000Z' END",
		"UPDATE sender_lists SET target_pubkey = '"+stranger+"'",
	)
	dir := t.TempDir()
	result, err := importInto(t, importOptions(t, file, dir))
	if err != nil {
		t.Fatal(err)
	}
	if result.DedupAdded != 1 || result.Unsigned != 1 || result.EncAds != 0 {
		t.Errorf("got %+v; want one dedup row added and one key left behind", result)
	}
	f, err := OpenFile(filepath.Join(dir, FileName), "")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Signed(t.Context(), func(r store.Signed) error {
		if r.What != store.SignedSenders {
			return nil
		}
		for _, k := range r.Signers { // without a valid signer, this store's backups would fail verification
			if _, err := wire.ParseSenderList(r.Record, r.Sig, k, r.At); err == nil {
				return nil
			}
		}
		return fmt.Errorf("none of %v signed the list", r.Signers)
	}), f.Close()); err != nil {
		t.Error(err)
	}
	warned := strings.Join(result.Warnings, "\n")
	for _, want := range []string{`table "plugins"`, `column "colour" of table seqs`, `key "motd" of table meta`} {
		if !strings.Contains(warned, want) {
			t.Errorf("warnings: got %s; want %q in them", warned, want)
		}
	}
	o := testOptions(dir)
	o.Key = fixtureKey(t)
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	key := func(text string) wire.PublicKey {
		k, err := wire.ParsePublicKey(text)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	if err := s.View(t.Context(), func(r store.Reader) error {
		u, err := r.AccountUsage("acme")
		if err != nil || u != (store.Usage{Items: 6, Bytes: 5*809 + 247}) {
			t.Errorf("account: got %+v, %v", u, err)
		}
		if listed, _, err := r.Accepts(key(stranger), key(home)); err != nil || !listed {
			t.Errorf("a list that a rotation moved: got %t, %v", listed, err)
		}
		return r.Page(key(home), 1795161602000, 1, func(it store.Item) bool {
			if it.AcceptedAt.Format(time.RFC3339Nano) != "2026-11-20T08:00:03Z" {
				t.Errorf("accepted at: got %s; want it cut to the millisecond", it.AcceptedAt)
			}
			return true
		})
	}); err != nil {
		t.Fatal(err)
	}
}

// Each kind of invalid source gets a specific error and leaves no files.
func TestImportRefuses(t *testing.T) {
	t.Parallel()
	const items = "not a relay store that can be imported: table items, row "
	const quick, full = true, false
	tests := []struct {
		quick      bool
		name       string
		statements []string
		is         error
		want       string
	}{
		{quick, "another program's database", []string{"DROP TABLE meta"}, store.ErrNotImportable, "it has no table meta"},
		{full, "our own store", []string{"PRAGMA application_id = 0x4d425852"}, store.ErrNotImportable, "agentmbx relay restore"},
		{quick, "a newer schema", []string{"UPDATE meta SET v = '3' WHERE k = 'schema_version'"}, store.ErrNewerSchema, "it has schema 3 of the TypeScript relay"},
		{full, "schema 02", []string{"UPDATE meta SET v = '02' WHERE k = 'schema_version'"}, store.ErrNotImportable, `schema_version is "02"`},
		{full, "no schema", []string{"DELETE FROM meta WHERE k = 'schema_version'"}, store.ErrNotImportable, "schema_version"},
		{full, "no epoch", []string{"DELETE FROM meta WHERE k = 'epoch'"}, store.ErrNotImportable, "meta has no epoch"},
		{full, "no key", []string{"DELETE FROM meta WHERE k = 'relay_pubkey'"}, store.ErrNotImportable, "meta has no relay_pubkey"},
		{full, "a bad key", []string{"UPDATE meta SET v = 'x' WHERE k = 'relay_pubkey'"}, store.ErrNotImportable, `table meta, row`},
		{quick, "another relay's", []string{"UPDATE meta SET v = 'mYicUuf2X90cNTVZI+5IupRnLkq86d+DhtsgOTmETCk=' WHERE k = 'relay_pubkey'"}, store.ErrOtherKey,
			"it belongs to 5f2c-d4aa-3799-c121, but the given key is 2241-28fe-77cd-67ad"},
		{quick, "a fresh heartbeat", []string{"UPDATE meta SET v = '1795165170000' WHERE k = 'heartbeat'"}, store.ErrInUse, "last heartbeat was 30s ago"},
		{full, "a heartbeat ahead", []string{"UPDATE meta SET v = '2026-11-20T10:00:00.000Z' WHERE k = 'heartbeat'"}, store.ErrInUse, "1h0m0s in the future"},
		{full, "an invalid heartbeat", []string{"UPDATE meta SET v = 'soon' WHERE k = 'heartbeat'"}, store.ErrNotImportable, "not a time"},
		{full, "invalid restored paths", []string{`UPDATE meta SET v = '{"/a": 7}' WHERE k = 'restored_paths'`}, store.ErrNotImportable, "expected a JSON object of paths and times"},
		{full, "no items", []string{"DROP TABLE items"}, store.ErrNotImportable, "it has no table items"},
		{quick, "a column is missing", []string{"ALTER TABLE items DROP COLUMN expires_at"}, store.ErrNotImportable, "table items has no column expires_at"},
		{full, "a table without its key", []string{"ALTER TABLE dedup RENAME TO old", "CREATE TABLE dedup AS SELECT * FROM old"}, store.ErrNotImportable, "table dedup has the primary key ()"},
		{quick, "a view for a table", []string{"ALTER TABLE acked RENAME TO old", "CREATE VIEW acked AS SELECT * FROM old"}, store.ErrNotImportable, "it has no table acked"},
		{full, "an invalid host key", []string{"UPDATE enrolments SET host_pubkey = 'short' WHERE host_name = 'work'"}, store.ErrNotImportable, "table enrolments, row 3 (host_pubkey \"short\"): host_pubkey: not a key"},
		{full, "a host key as bytes", []string{"UPDATE enrolments SET host_pubkey = x'00ff' WHERE host_name = 'work'"}, store.ErrNotImportable, "host_pubkey: expected text"},
		{full, "an invalid host name", []string{"UPDATE enrolments SET host_name = 'a b' WHERE host_name = 'work'"}, store.ErrNotImportable, "host_name: not a valid host name"},
		{full, "a name of bad bytes", []string{"UPDATE enrolments SET owner_fp = CAST(x'ff' AS TEXT)"}, store.ErrNotImportable, "owner_fp: not valid UTF-8"},
		{full, "an account with a line break", []string{"UPDATE enrolments SET account = 'a' || char(10)"}, store.ErrNotImportable, "account: expected one line"},
		{quick, "a name twice in an account", []string{"UPDATE enrolments SET account = 'a', host_name = 'x', revoked_at = NULL"}, store.ErrNotImportable, "duplicates another row"},
		{full, "an invalid time", []string{"UPDATE enrolments SET enrolled_at = 'yesterday'"}, store.ErrNotImportable, "enrolled_at: not a time"},
		{full, "a time before 1970", []string{"UPDATE enrolments SET enrolled_at = '0001-01-01T00:00:00.000Z'"}, store.ErrNotImportable, "enrolled_at: not a time"},
		{quick, "an item with other bytes", []string{"UPDATE items SET wire = zeroblob(809) WHERE seq = 1795161603000"}, store.ErrNotImportable,
			items + `2 (target_pubkey "GRSk+RixrMyVG2FtIphVfZFE9hSj/TODWe1qALH5PK8=", seq 1795161603000): wire_hash: does not match the hash of column wire`},
		{full, "a size that is not the wire's", []string{"UPDATE items SET bytes = 1"}, store.ErrNotImportable, "bytes: 1 does not match the size of column wire, 809"},
		{full, "a negative size", []string{"UPDATE items SET bytes = -1"}, store.ErrNotImportable, "bytes: -1 is out of range"},
		{full, "a huge wire", []string{"UPDATE items SET wire = zeroblob(70000000) WHERE seq = 1795161603000"}, store.ErrNotImportable, "wire: too large"},
		{quick, "a huge id", []string{"UPDATE items SET item_id = hex(zeroblob(4000)) WHERE seq = 1795161603000"}, store.ErrNotImportable, "item_id: too large"},
		{full, "an empty id", []string{"UPDATE items SET item_id = '' WHERE seq = 1795161603000"}, store.ErrNotImportable, "item_id: not a valid item ID"},
		{full, "an unknown kind", []string{"UPDATE items SET kind = 'virus'"}, store.ErrNotImportable, `kind: unknown kind "virus": expected envelope, receipt or expired`},
		{full, "a seq of text", []string{"UPDATE items SET seq = 'x' WHERE seq = 1795161603000"}, store.ErrNotImportable, "seq: expected an integer"},
		{full, "a seq of 0", []string{"UPDATE items SET seq = 0 WHERE seq = 1795161603000"}, store.ErrNotImportable, "seq: 0 is out of range"},
		{quick, "a seq beyond the head", []string{"UPDATE seqs SET next_seq = 1795161604000"}, store.ErrNotImportable, "seq: must be below the queue's next_seq, 1795161604000"},
		{full, "a queue without a row", []string{"DELETE FROM seqs", "DELETE FROM acked"}, store.ErrNotImportable, "no matching row in table seqs"},
		{full, "a huge next seq", []string{"UPDATE seqs SET next_seq = 9223372036854775807"}, store.ErrNotImportable, "next_seq: 9223372036854775807 is out of range"},
		{full, "an ack beyond the head", []string{"UPDATE acked SET acked_through = 1795161606001"}, store.ErrNotImportable, "acked_through: must be below"},
		{full, "an acked item", []string{"UPDATE acked SET acked_through = 1795161602000"}, store.ErrNotImportable, "seq: already acknowledged"},
		{quick, "an upper-case hash", []string{"UPDATE dedup SET wire_hash = upper(wire_hash)"}, store.ErrNotImportable, "table dedup, row 1"},
		{full, "a list of no keys", []string{"UPDATE sender_lists SET senders = '[\"x\"]'"}, store.ErrNotImportable, "senders: expected a JSON array of keys"},
		{full, "a list that is null", []string{"UPDATE sender_lists SET senders = 'null'"}, store.ErrNotImportable, "senders: expected a JSON array of keys"},
		{full, "a list of another host", []string{"UPDATE sender_lists SET record = replace(record, 'GRSk', 'GRSx')"}, store.ErrNotImportable, "record: belongs to another host"},
		{quick, "a list that was changed", []string{"UPDATE sender_lists SET record = replace(record, '2026', '2025'), iat = '2025-11-20T08:00:00.000Z'"}, store.ErrNotImportable, "record: not a valid sender list signed by its host"},
		{full, "an advertisement that is not JSON", []string{"UPDATE enc_ad_records SET record = '{'"}, store.ErrNotImportable, "record: not JSON"},
		{full, "an invalid signature", []string{"UPDATE enc_ad_records SET sig = 'x'"}, store.ErrNotImportable, "sig: not a signature"},
		{full, "a receipt that is not JSON", []string{"UPDATE ops SET receipt = 'done'"}, store.ErrNotImportable, "table ops, row 1: receipt: not JSON"},
		{full, "a receipt too deep for SQLite", []string{"UPDATE ops SET receipt = replace(hex(zeroblob(1000)), '00', '[') || replace(hex(zeroblob(1000)), '00', ']')"}, store.ErrNotImportable, "table ops, row 1"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			storetest.SkipUnlessQuick(t, tt.quick)
			t.Parallel()
			file, dir := newTSStore(t, tt.statements...), t.TempDir()
			o := importOptions(t, file, dir)
			_, err := importInto(t, o)
			if !errors.Is(err, tt.is) || !strings.Contains(err.Error(), tt.want) || !strings.HasPrefix(err.Error(), file) {
				t.Errorf("got %v; want %v that names the file and says %q", err, tt.is, tt.want)
			}
			wantOnly(t, dir, "relay.lock")
			if _, err := PreviewImport(t.Context(), o); !errors.Is(err, tt.is) {
				t.Errorf("preview: got %v; want %v", err, tt.is)
			}
		})
	}
}

// TestImportRefusesFiles covers files that are damaged or are not databases.
func TestImportRefusesFiles(t *testing.T) {
	t.Parallel()
	whole := readFile(t, filepath.Join(fixtureDir, "relay.db"))
	flipped := append([]byte(nil), whole...)
	at := bytes.Index(flipped, []byte(`"kind":"message"`)) // in the wire bytes of an item
	for n := range 20 {
		flipped[at+n] ^= 0xff
	}
	tests := []struct {
		name string
		make func(file string) error
		is   error
		want string
	}{
		{"a file that is not there", func(string) error { return nil }, os.ErrNotExist, ""},
		{"an empty one", func(f string) error { return os.WriteFile(f, nil, 0o600) }, store.ErrNotImportable, "it is empty"},
		{"a folder", func(f string) error { return os.Mkdir(f, 0o700) }, store.ErrNotImportable, "it is not a regular file"},
		{"text", func(f string) error { return os.WriteFile(f, []byte(strings.Repeat("not a database. ", 500)), 0o600) }, store.ErrNotImportable, "not an SQLite database"},
		{"half of one", func(f string) error { return os.WriteFile(f, whole[:len(whole)/2], 0o600) }, store.ErrNotImportable, "damaged"},
		{"flipped bytes", func(f string) error { return os.WriteFile(f, flipped, 0o600) }, store.ErrNotImportable, "wire_hash"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			file, dir := filepath.Join(t.TempDir(), "relay.db"), t.TempDir()
			if err := tt.make(file); err != nil {
				t.Fatal(err)
			}
			_, err := importInto(t, importOptions(t, file, dir))
			if !errors.Is(err, tt.is) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v; want %v that says %q", err, tt.is, tt.want)
			}
			wantOnly(t, dir, "relay.lock")
		})
	}
}

// An import refuses a folder that has a store or any of its files.
func TestImportOverwritesNothing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{FileName, FileName + "-wal", FileName + "-shm"} {
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, name), []byte("mail"))
		_, err := importInto(t, importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir))
		if !errors.Is(err, ErrStoreExists) {
			t.Errorf("%s: got %v; want ErrStoreExists", name, err)
		}
		if b := readFile(t, filepath.Join(dir, name)); string(b) != "mail" {
			t.Errorf("%s: got %q; want it as it was", name, b)
		}
	}
}

// An import reports a lack of disk space before it writes anything.
func TestImportWithoutDiskSpace(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	o := importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir)
	o.Free = func(string) (int64, int64, error) { return 100_000, 1 << 30, nil }
	if _, err := importInto(t, o); !errors.Is(err, store.ErrFull) {
		t.Errorf("got %v; want ErrFull", err)
	}
	wantOnly(t, dir, "relay.lock")
}

// An error from Before, or a cancellation, undoes the whole import.
func TestImportFails(t *testing.T) {
	t.Parallel()
	dir, no := t.TempDir(), errors.New("no")
	o := importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir)
	o.Before = func() error { return no }
	if _, err := importInto(t, o); !errors.Is(err, no) {
		t.Errorf("got %v; want %v", err, no)
	}
	wantOnly(t, dir, "relay.lock")
	ctx, cancel := context.WithCancel(t.Context())
	o.Before, o.step = nil, func(name string) {
		if name == "first item" {
			cancel()
		}
	}
	o.Lock = mustLock(t, dir)
	defer mustRelease(t, o.Lock)
	if _, err := Import(ctx, o); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want it ended", err)
	}
	wantOnly(t, dir, "relay.lock")
}

// A preview does not even create a missing store folder.
func TestPreviewImportChangesNothing(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "new")
	o := importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir)
	result, err := PreviewImport(t.Context(), o)
	if err != nil || result.Items != 6 {
		t.Errorf("got %+v, %v; want 6 items", result, err)
	}
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the store folder: got %v; want it not made", err)
	}
	wantOnly(t, fixtureDir, "expected.json", "relay.db", "relay.key")
}

// The first start must be able to detect a clock that is ahead.
func TestImportKeepsTheLastHeartbeat(t *testing.T) {
	t.Parallel()
	dir, want := t.TempDir(), fixtureNow.AddDate(-1, 0, 0)
	file := newTSStore(t, fmt.Sprintf("UPDATE meta SET v = '%d' WHERE k = 'heartbeat'", want.UnixMilli()))
	if _, err := importInto(t, importOptions(t, file, dir)); err != nil {
		t.Fatal(err)
	}
	o := testOptions(dir)
	o.Key = fixtureKey(t)
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	mustView(t, s, func(r store.Reader) error {
		got, err := store.LastServed(r, store.Info{Heartbeat: fixtureNow})
		if !got.Equal(want) {
			t.Errorf("last served: got %s; want %s", got, want)
		}
		return err
	})
}
