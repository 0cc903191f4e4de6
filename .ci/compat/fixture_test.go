package compat

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

const (
	fixture060  = "testdata/release-74d8a63"
	fixture070  = "testdata/release-5955e4d"
	fixture080  = "testdata/release-72a9489"
	fixture090  = "testdata/release-fc46857"
	fixture0100 = "testdata/release-0b70b54"
	fixture0110 = "testdata/release-eaaec5b"
	fixture0120 = "testdata/release-de03ba3"

	// These have further data of a release.
	fixture070Access = "testdata/release-5955e4d-access"
	fixture080Copies = "testdata/release-72a9489-copies"
)

// writtenAt says when each fixture that has an expiry was complete.
var writtenAt = map[string]time.Time{
	fixture060:  time.Date(2026, 12, 25, 1, 0, 0, 0, time.UTC),
	fixture070:  time.Date(2026, 12, 26, 18, 0, 0, 0, time.UTC),
	fixture080:  time.Date(2026, 12, 30, 7, 0, 0, 0, time.UTC),
	fixture090:  time.Date(2027, 1, 1, 2, 0, 0, 0, time.UTC),
	fixture0100: time.Date(2027, 1, 2, 18, 48, 0, 0, time.UTC),
	fixture0110: time.Date(2027, 1, 4, 19, 31, 0, 0, time.UTC),
	fixture0120: time.Date(2027, 1, 8, 11, 15, 0, 0, time.UTC),
}

// A fixture is a sandbox with a copy of the data that a release wrote.
type fixture struct {
	*sandbox
	expected any
	keys     map[string]clientKey
	backend  string // "postgres", or empty for SQLite
}

func digest(data string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(data))) }

// unpack returns a copy of a fixture in which every expiry is as far away as when it was written.
func unpack(t *testing.T, b build, dir string) *fixture {
	f := unpackAsWritten(t, b, dir)
	f.postponeExpiry(time.Since(writtenAt[dir]))
	return f
}

func unpackAsWritten(t *testing.T, b build, dir string) *fixture {
	f := &fixture{sandbox: newSandbox(t, b), expected: decode(t, readFile(t, dir, "expected.json"))}
	f.env = append(f.env, "MBX_BACKUP_SCHEDULE=", "MBX_DRILL_SCHEDULE=") // its settings file turns them off
	f.expect("archive_sha256", digest(readFile(t, dir, "data.tar.gz")))
	check(t, tool(dir, "tar", "-xzf", "data.tar.gz", "-C", f.dir))
	check(t, json.Unmarshal([]byte(readFile(t, f.dir, "client-keys.json")), &f.keys))
	return f
}

// newFixture unpacks the data of 0.6.0.
func newFixture(t *testing.T, b build) *fixture {
	f := unpack(t, b, fixture060)
	// The data has an unresolved alert delivery to the channel "ops". A relay with that
	// channel becomes healthy after 35 seconds, so its status would depend on how long a test takes.
	f.redirectAlerts("other")
	return f
}

// turnSchedulesOff is for a fixture without a settings file that does so. Its age would
// otherwise decide which jobs run at the start, and which are reported as overdue.
func (f *fixture) turnSchedulesOff() {
	f.env = append(f.env, "MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off")
}

// redirectAlerts overrides the stored settings, which send alerts to a port that the test does not own.
func (f *fixture) redirectAlerts(channel string) {
	webhook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	f.t.Cleanup(webhook.Close)
	f.env = append(f.env, fmt.Sprintf(`MBX_ALERTS={"channels":{%q:{"type":"webhook","url":%q}}}`, channel, webhook.URL))
}

func (f *fixture) expect(path string, got any) {
	f.t.Helper()
	if want := textAt(f.expected, path); fmt.Sprint(got) != want {
		f.t.Errorf("%s: got %v; want %s", path, got, want)
	}
}

// expectRows compares rows with a section of expected.json, in any order.
func (f *fixture) expectRows(section string, rows []any) {
	f.t.Helper()
	want := listAt(f.expected, section)
	if len(rows) != len(want) {
		f.t.Errorf("%s: got %d rows; want %d", section, len(rows), len(want))
	}
	for _, w := range want {
		if !slices.ContainsFunc(rows, func(row any) bool { return matches(row, w) }) {
			f.t.Errorf("%s: got %v; want a row with %v", section, rows, w)
		}
	}
}

// matches reports whether row has the value that want gives for each path.
func matches(row, want any) bool {
	for path, value := range want.(map[string]any) {
		got := at(row, path)
		switch path {
		case "revoked":
			got = at(row, "revoked_at") != nil
		case "file":
			got = filepath.Base(textAt(row, path))
		}
		if got != value {
			return false
		}
	}
	return true
}

// pull returns the hashes of a host's queued items, or the status if it is refused.
func (f *fixture) pull(relay server, host string) any {
	status, body := relay.as(f.keys[host]).call("GET /v2/relay/items", "")
	if status != http.StatusOK {
		return status
	}
	var hashes []string
	for _, item := range listAt(decode(f.t, body), "items") {
		wire, err := base64.StdEncoding.DecodeString(textAt(item, "wire_b64"))
		check(f.t, err)
		hashes = append(hashes, digest(string(wire)))
	}
	return hashes
}

// inbox lists a mailbox, then reads each message to add the hash of its body.
func (f *fixture) inbox(home, mailbox string) []any {
	messages := listAt(f.json("inbox --all", mailbox, "--home", home), "messages")
	for _, m := range messages {
		read := f.json("read", textAt(m, "id"), "--mailbox", mailbox, "--home", home)
		m.(map[string]any)["body_sha256"] = digest(textAt(read, "body"))
	}
	return messages
}

func (f *fixture) checkLists() {
	for section, command := range map[string]string{
		"enrolments":   "enrolments list",
		"items":        "items list",
		"held":         "quarantine list --kind held",
		"sender_lists": "senders list",
		"denials":      "deny list",
		"needs_review": "deliveries list --state needs-review",
	} {
		f.expectRows(section, listAt(f.json("relay admin "+command), "items"))
	}
}

// checkServed serves the store and collects the mail in it.
func (f *fixture) checkServed() {
	relay := f.startRelay()
	if info, want := relay.get("/v2/relay/info"), at(f.expected, "relay"); !matches(info, want) {
		f.t.Errorf("relay info: got %v; want %v", info, want)
	}
	f.checkLists()
	for host := range f.keys {
		f.expect("pulls."+host, f.pull(relay, host))
	}
	for _, held := range listAt(f.expected, "held") {
		f.run("relay admin items release --yes --reason test beta", fmt.Sprint(held.(map[string]any)["item.seq"]))
	}
	f.expect("beta_after_release", f.pull(relay, "beta"))

	f.run("relay set --home studio", relay.url())
	f.run("daemon --once --no-lan --home studio")
	f.expectRows("studio_from_relay", slices.DeleteFunc(f.inbox("studio", "reviewer"), func(m any) bool {
		return slices.ContainsFunc(listAt(f.expected, "studio_inbox_reviewer"), func(old any) bool { return matches(m, old) })
	}))
}

func TestStoredRelay(t *testing.T) {
	t.Parallel()
	f := newFixture(t, current)
	f.expectRows("evidence", listAt(f.json("evidence query --all --file relay/evidence.db"), "items"))
	f.checkLists()
	// Use a new copy, so that the server is also tested as the first to open the store.
	newFixture(t, current).checkServed()
}

func TestStoredBackups(t *testing.T) {
	t.Parallel()
	f := unpackAsWritten(t, current, fixture060)
	var manifests []any
	for _, backup := range f.json("relay backups").([]any) {
		manifests = append(manifests, at(backup, "receipt"))
	}
	f.expectRows("backups", manifests)

	for _, backup := range listAt(f.expected, "backups") {
		name := textAt(backup, "file")
		for _, store := range []string{"kept", "lost"} {
			t.Run(name+"/store "+store, func(t *testing.T) {
				f := newFixture(t, current)
				args := []string{"relay/backups/" + name, "--identity", "age-identity.txt"}
				f.run("relay verify", args...)
				if store == "lost" {
					check(t, os.Remove(filepath.Join(f.dir, "relay/relay.db")))
				}
				f.run("relay restore", args...)
				f.checkServed()
			})
		}
	}
}

// TestStoredHosts runs no daemon, because a daemon's behaviour would depend on the age of
// the mail in the outbox.
func TestStoredHosts(t *testing.T) {
	t.Parallel()
	f := newFixture(t, current)
	for home, mailboxes := range map[string][]string{"laptop": {"owner"}, "studio": {"owner", "reviewer"}} {
		f.expectRows(home+"_peers", listAt(f.json("peers --home", home), "peers"))
		f.expectRows(home+"_sent", listAt(f.json("sent --home", home), "messages"))
		for _, mailbox := range mailboxes {
			f.expectRows(home+"_inbox_"+mailbox, f.inbox(home, mailbox))
		}
	}
}
