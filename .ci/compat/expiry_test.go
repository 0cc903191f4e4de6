package compat

import (
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The fixtures' mail, denials, invites, links and leases expire between 2036 and 2038. The code in
// this file postpones that in an unpacked copy, so that the tests do not depend on the date.

// These patterns match a time from 2036 to 2038, as text and in Unix milliseconds.
var (
	expiryText   = regexp.MustCompile(`\b203[678]-\d\d-\d\dT\d\d:\d\d:\d\d`)
	expiryMillis = regexp.MustCompile(`\b21[0-7]\d{10}\b`)
)

// A postponement moves every expiry in a fixture by whole seconds.
type postponement struct {
	*fixture
	by time.Duration
}

func (f *fixture) postponeExpiry(by time.Duration) {
	p := postponement{f, by.Truncate(time.Second)}
	expected, err := json.Marshal(f.expected)
	check(f.t, err)
	f.expected = decode(f.t, p.inText(string(expected)))

	var files []string
	check(f.t, filepath.WalkDir(f.dir, func(path string, _ fs.DirEntry, err error) error {
		files = append(files, path)
		return err
	}))
	for _, path := range files {
		switch name := filepath.Base(path); {
		case name == "relay.db" || name == "host.db":
			p.inDatabase(path)
		case strings.HasSuffix(name, ".db.json") || strings.HasSuffix(name, ".db.age.json"):
			p.inBackup(path)
		case filepath.Base(filepath.Dir(path)) == "access":
			p.inRecord(path)
		case strings.HasSuffix(filepath.Dir(filepath.Dir(path)), "-mail"):
			p.inSegment(path)
		case name == "postgres.sql":
			p.write(path, p.inText(readFile(f.t, path))+fmt.Sprintf("UPDATE agentmbx_relay.dedup SET accepted_at = accepted_at + %d;\n", p.by.Milliseconds()))
		case path == filepath.Join(f.dir, "links/pair"):
			p.inLink(path)
		}
	}
}

// write replaces the file, because a backup may be a hard link to its copy in the bucket.
func (p postponement) write(path, data string) {
	check(p.t, os.RemoveAll(path))
	check(p.t, os.WriteFile(path, []byte(data), 0o600))
}

func (p postponement) inText(text string) string {
	const layout = "2006-01-02T15:04:05"
	text = expiryText.ReplaceAllStringFunc(text, func(old string) string {
		expiry, err := time.Parse(layout, old)
		check(p.t, err)
		return expiry.Add(p.by).Format(layout)
	})
	return expiryMillis.ReplaceAllStringFunc(text, func(old string) string {
		expiry, err := strconv.ParseInt(old, 10, 64)
		check(p.t, err)
		return fmt.Sprint(expiry + p.by.Milliseconds())
	})
}

// column returns the values of a query that selects one column.
func column(t *testing.T, db *sql.DB, query string, args ...any) (values []string) {
	t.Helper()
	rows, err := db.Query(query, args...)
	check(t, err)
	defer rows.Close()
	for rows.Next() {
		var value string
		check(t, rows.Scan(&value))
		values = append(values, value)
	}
	check(t, rows.Err())
	return values
}

func openDatabase(t *testing.T, path ...string) *sql.DB {
	db, err := sql.Open("sqlite", filepath.Join(path...)+"?_pragma=synchronous(off)&_pragma=busy_timeout(60000)")
	check(t, err)
	return db
}

// inDatabase edits a store or a host.db, and leaves its schema as it is.
func (p postponement) inDatabase(path string) {
	db := openDatabase(p.t, path)
	defer db.Close()
	update := func(table, name, change string, args ...any) {
		_, err := db.Exec(fmt.Sprintf("UPDATE %s SET %s = %s", table, name, change), args...)
		check(p.t, err)
	}
	has := func(table, name string) bool {
		return len(column(p.t, db, "SELECT name FROM pragma_table_info(?) WHERE name = ?", table, name)) > 0
	}
	// A dedup row has no expiry: it lasts for the retention period after its item was accepted.
	for table, name := range map[string]string{"items": "expires_at", "quarantine": "expires_at", "dedup": "accepted_at"} {
		if has(table, name) {
			update(table, name, name+" + ?", p.by.Milliseconds())
		}
	}
	for table, name := range map[string]string{"deny": "until", "policies": "value", "state": "value", "facts": "value"} {
		if !has(table, name) {
			continue
		}
		// The latest goes first, so that no value is moved twice.
		for _, old := range column(p.t, db, fmt.Sprintf("SELECT DISTINCT %s FROM %s WHERE %[1]s IS NOT NULL ORDER BY 1 DESC", name, table)) {
			if moved := p.inText(old); moved != old {
				update(table, name, "? WHERE "+name+" = ?", moved, old)
			}
		}
	}
}

func (p postponement) inLink(path string) {
	link, err := wire.ParseLink(readFile(p.t, path))
	check(p.t, err)
	link.Host.Expires = link.Host.Expires.Add(p.by)
	text, err := link.Text()
	check(p.t, err)
	p.write(path, text)
}

// A document is a backup's manifest, a revocation record or a segment's header.
type document map[string]json.RawMessage

func (p postponement) readDocument(path string) (d document) {
	check(p.t, json.Unmarshal([]byte(readFile(p.t, path)), &d))
	return d
}

func (p postponement) set(d document, name string, value any) {
	encoded, err := json.Marshal(value)
	check(p.t, err)
	d[name] = encoded
}

// signAgain renews the signature of d, if it has one.
func (p postponement) signAgain(d document, context string) {
	if d["signature"] != nil {
		delete(d, "signature")
		message, err := json.Marshal(d)
		check(p.t, err)
		p.set(d, "signature", p.bucketKey().Sign(append([]byte(context), message...)))
	}
}

func (p postponement) writeDocument(path string, d document, context string) {
	p.signAgain(d, context)
	encoded, err := json.MarshalIndent(d, "", "  ")
	check(p.t, err)
	p.write(path, string(encoded))
}

// inSegment edits an encrypted segment of waiting mail, whose name also has an expiry. It follows the
// released format, independently of the code under test.
func (p postponement) inSegment(path string) {
	header, payload, _ := bytes.Cut([]byte(readFile(p.t, path)), []byte{0})
	var d document
	check(p.t, json.Unmarshal([]byte(p.inText(string(header))), &d))
	if string(d["encrypted"]) == "true" { // the others have no mail
		payload, _ = p.inGzip(p.decrypt(payload))
		payload = p.encrypt(payload)
	}
	sum := sha256.Sum256(payload)
	p.set(d, "sha256", sum[:])
	p.signAgain(d, "agentmbx off-site mail v1\n")
	header, err := json.Marshal(d)
	check(p.t, err)
	check(p.t, os.Remove(path))
	p.write(filepath.Join(filepath.Dir(path), p.inText(filepath.Base(path))), string(header)+"\x00"+string(payload))
}

// inBackup edits the backup that a manifest describes, and updates its sizes and hashes there.
func (p postponement) inBackup(manifest string) {
	path, d := strings.TrimSuffix(manifest, ".json"), p.readDocument(manifest)
	data, encrypted := []byte(readFile(p.t, path)), strings.HasSuffix(path, ".age")
	if encrypted {
		data = p.decrypt(data)
	}
	plain := filepath.Join(p.t.TempDir(), "backup.db")
	p.write(plain, string(data))
	p.inDatabase(plain)
	data = []byte(readFile(p.t, plain))
	if checksum := data[60:64]; binary.BigEndian.Uint32(checksum) != 0 { // in place of SQLite's user_version
		clear(checksum)
		binary.BigEndian.PutUint32(checksum, max(crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)), 1))
	}
	if encrypted {
		p.set(d, "plain_bytes", len(data))
		p.set(d, "plain_sha256", digest(string(data)))
		data = p.encrypt(data)
	}
	p.write(path, string(data))
	p.set(d, "bytes", len(data))
	p.set(d, "sha256", digest(string(data)))

	file, err := sqlite.OpenFile(plain, "")
	check(p.t, err)
	defer file.Close()
	contents, err := file.Contents(p.t.Context(), sqlite.ContentsOptions{})
	check(p.t, err)
	p.set(d, "contents_sha256", backup.Contents(contents))
	p.writeDocument(manifest, d, "agentmbx off-site manifest v1\n")
}

// inRecord edits both copies of the data in a revocation record, if they have an expiry. It follows
// the released format, independently of the code under test.
func (p postponement) inRecord(path string) {
	const context = "agentmbx off-site access record v1\n"
	var record struct {
		Encrypted       bool
		Payload, Access []byte
	}
	check(p.t, json.Unmarshal([]byte(readFile(p.t, path)), &record))
	if record.Encrypted {
		record.Payload = p.decrypt(record.Payload)
	}
	payload, changed := p.inGzip(record.Payload)
	if !changed {
		return
	}
	derive := func(purpose string) []byte {
		key, err := hkdf.Key(sha256.New, []byte(p.bucketKey().Seed()), nil, context+purpose, 32)
		check(p.t, err)
		return key
	}
	d, mac := p.readDocument(path), hmac.New(sha256.New, derive("digest"))
	if record.Encrypted {
		fmt.Fprintf(mac, "[%v] %s", p.recipient(), payload)
		payload = p.encrypt(payload)
	} else {
		fmt.Fprintf(mac, "[] %s", payload)
	}
	p.set(d, "digest", mac.Sum(nil))
	p.set(d, "payload", payload)
	if record.Access != nil {
		block, err := aes.NewCipher(derive("access"))
		check(p.t, err)
		aead, err := cipher.NewGCMWithRandomNonce(block)
		check(p.t, err)
		access, err := aead.Open(nil, nil, record.Access, nil)
		check(p.t, err)
		access, _ = p.inGzip(access)
		p.set(d, "access", aead.Seal(nil, nil, access, nil))
	}
	p.writeDocument(path, d, context)
}

func (p postponement) inGzip(data []byte) (_ []byte, changed bool) {
	r, err := gzip.NewReader(bytes.NewReader(data))
	check(p.t, err)
	text, err := io.ReadAll(r)
	check(p.t, err)
	var out bytes.Buffer
	moved := p.inText(string(text))
	p.writeAndClose(gzip.NewWriter(&out), []byte(moved))
	return out.Bytes(), moved != string(text)
}

func (p postponement) writeAndClose(w io.WriteCloser, data []byte) {
	_, err := w.Write(data)
	check(p.t, err)
	check(p.t, w.Close())
}

func (f *fixture) decrypt(data []byte) []byte {
	r, err := age.Decrypt(bytes.NewReader(data), f.identity())
	check(f.t, err)
	data, err = io.ReadAll(r)
	check(f.t, err)
	return data
}

func (p postponement) encrypt(data []byte) []byte {
	var out bytes.Buffer
	w, err := age.Encrypt(&out, p.recipient())
	check(p.t, err)
	p.writeAndClose(w, data)
	return out.Bytes()
}

// secret returns the first group of pattern in the first of the files that exists.
func (f *fixture) secret(pattern string, files ...string) string {
	for _, file := range files {
		if data, err := os.ReadFile(filepath.Join(f.dir, file)); err == nil {
			return regexp.MustCompile(pattern).FindStringSubmatch(string(data))[1]
		}
	}
	f.t.Fatalf("the fixture has none of %q", files)
	return ""
}

// identity returns the fixture's age identity, which is classic or post-quantum.
func (f *fixture) identity() age.Identity {
	identities, err := age.ParseIdentities(strings.NewReader(f.secret(`(AGE-SECRET-KEY-[\w-]+)`, "age-identity.txt", "relay/agentmbx.env")))
	check(f.t, err)
	return identities[0]
}

func (f *fixture) recipient() age.Recipient {
	if hybrid, ok := f.identity().(*age.HybridIdentity); ok {
		return hybrid.Recipient()
	}
	return f.identity().(*age.X25519Identity).Recipient()
}

// bucketKey returns the key of the relay that wrote to the bucket.
func (p postponement) bucketKey() wire.PrivateKey {
	key, err := wire.ParsePrivateKey(p.secret(`(?:"privateKey":"|\nMBX_RELAY_KEY=)([\w+/]{43}=)`, "hosted/relay.key", "relay/relay.key", "relay/agentmbx.env"))
	check(p.t, err)
	return key
}

// Postponing an expiry rewrites the backups, so this test opens them as they were written.
func TestStoredBackupsAsWritten(t *testing.T) {
	t.Parallel()
	for dir := range writtenAt {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			f := unpackAsWritten(t, current, dir)
			if _, err := os.Stat(filepath.Join(f.dir, "age-identity.txt")); err == nil {
				f.env = append(f.env, "MBX_BACKUP_AGE_IDENTITY_FILE=age-identity.txt")
			}
			manifests, err := filepath.Glob(filepath.Join(f.dir, "relay/backups/*.json"))
			if err != nil || len(manifests) == 0 {
				t.Fatalf("got the manifests %q and %v; want at least one", manifests, err)
			}
			for _, manifest := range manifests {
				got := textAt(f.json("relay verify", strings.TrimSuffix(manifest, ".json")), "contents_sha256")
				if want := at(decode(t, readFile(t, manifest)), "contents_sha256"); got != want {
					t.Errorf("%s: got the digest %s; want %s", manifest, got, want)
				}
			}
		})
	}
}

// TestExpiryIsPostponed prepares the 0.8.0 fixture as a test would in 40 years. That fixture has an
// expiry in the store, the backups, the bucket's records, a link and the hosts' homes.
func TestExpiryIsPostponed(t *testing.T) {
	t.Parallel()
	f := unpackAsWritten(t, current, fixture080)
	f.postponeExpiry(40 * 365 * 24 * time.Hour)
	d := serveDeployment(f)
	requirePostponed := func(where, text string) {
		t.Helper()
		if old := expiryText.FindString(text) + expiryMillis.FindString(text); old != "" || !regexp.MustCompile(`207[67]-|\b3[34]\d{11}\b`).MatchString(text) {
			t.Errorf("%s: got %s; want every expiry in 2076 or 2077", where, text)
		}
	}
	link, err := wire.ParseLink(d.link("pair"))
	check(t, err)
	requirePostponed("the link", link.Host.Expires.Format(time.RFC3339))
	laptop := openDatabase(t, d.dir, "laptop/host.db")
	defer laptop.Close()
	requirePostponed("the home", fmt.Sprint(column(t, laptop, "SELECT value FROM facts WHERE name = 'pairings'")))
	for _, where := range []string{"the store", "a restored store"} {
		lists := d.observeLists()
		for _, name := range []string{"items", "held", "denials"} {
			requirePostponed(name+" in "+where, fmt.Sprint(lists[name]))
		}
		d.keepOnlyTheSavedFile()
		d.run("relay restore", bucketURL)
	}
}

// TestExpiryOfWaitingMailIsPostponed does the same for the segments in the 0.12.0 fixture's bucket.
func TestExpiryOfWaitingMailIsPostponed(t *testing.T) {
	t.Parallel()
	f := unpackAsWritten(t, current, fixture0120)
	f.postponeExpiry(40 * 365 * 24 * time.Hour)
	f.useBucket()
	f.loseVolume()
	f.run("relay restore", bucketURL)
	items := listAt(f.json("relay admin items list"), "items")
	if text := fmt.Sprint(items); len(items) < 4 || expiryText.MatchString(text) {
		t.Errorf("got %s; want the waiting mail, with no expiry before 2076", text)
	}
}
