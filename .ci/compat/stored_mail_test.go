package compat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// newWithoutBucket unpacks the 0.12.0 fixture, and selects the relay in one of its folders.
func newWithoutBucket(t *testing.T, folder string) *deployment {
	d := serveDeployment(unpack(t, current, fixture0120))
	d.env = append(d.env, "MBX_RELAY_DIR="+folder)
	d.turnSchedulesOff()
	return d
}

// newWithoutIdentity also selects that relay's bucket, whose waiting mail the relay cannot decrypt.
func newWithoutIdentity(t *testing.T, folder string) *deployment {
	d := newWithoutBucket(t, folder)
	d.env = slices.Concat(d.env, d.bucket.Env(), []string{"MBX_BACKUP_URL=s3://" + s3test.Bucket + "/" + folder, fmt.Sprint("MBX_BACKUP_AGE_RECIPIENT=", d.recipient())})
	return d
}

// newWithWaitingMail selects the main relay of the 0.12.0 fixture, with the settings that it had.
func newWithWaitingMail(t *testing.T) *deployment {
	d := newWithoutBucket(t, "relay")
	d.env = slices.Concat(d.env, d.bucket.Env(), []string{"MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_AGE_IDENTITY_FILE=age-identity.txt"})
	return d
}

func (f *fixture) state(folder, name string) string {
	return f.query(folder+"/relay.db", "SELECT value FROM state WHERE name = ?", name)
}

func (s *sandbox) hasCondition(id string) bool {
	_, status := s.try("relay status")
	return slices.ContainsFunc(listAt(status, "relay.conditions"), func(c any) bool { return at(c, "id") == id })
}

func (s *sandbox) awaitCondition(id string) {
	s.t.Helper()
	eventually(s.t, func() error {
		if !s.hasCondition(id) {
			return fmt.Errorf("the relay does not report %s", id)
		}
		return nil
	})
}

// awaitCopy waits until the relay has compared the bucket's waiting mail with its own, and uploaded that.
func (s *sandbox) awaitCopy() {
	s.t.Helper()
	eventually(s.t, func() error {
		if _, status := s.try("relay status"); at(status, "relay.offsite.waiting_mail.copied_through") == nil {
			return fmt.Errorf("the waiting mail is not in the bucket: %v", at(status, "relay.offsite"))
		}
		return nil
	})
}

// checkWaitingMail collects the main relay's mail. Its senders stay away.
func (d *deployment) checkWaitingMail() {
	d.expectObserved("hosts", at(d.json("relay admin hosts list"), "items"))
	d.expectObserved("held", at(d.json("relay admin quarantine list --kind held"), "items"))
	d.expectObserved("tokens", at(d.json("relay admin tokens list"), "items"))
	awaitMail(d.host("studio"), "base", "expired", "late", "late", "new", "recovered")
	d.host("studio").wantSubjects("inbox studio-agent", "base", "expired", "late", "new", "recovered") // it had the original of one replacement
}

// The backup lacks the messages base, new and stolen, and the theft.
func TestStoredWaitingMail(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*deployment){
		"store": func(*deployment) {},
		"recovery at start": func(d *deployment) {
			d.loseVolume()
			d.env = append(d.env, "MBX_RELAY_RESTORE_IF_EMPTY=true")
		},
		"recovery by hand": func(d *deployment) {
			d.loseVolume()
			d.run("relay restore", bucketURL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newWithWaitingMail(t)
			prepare(d)
			relay := d.start()
			d.checkWaitingMail()
			// The store has the operator's hold. In a recovery, the policy stolen causes it.
			if got := textAt(d.json("relay admin quarantine list --kind held"), "items.0.item.held.reason"); strings.Contains(got, "stolen") == (name == "store") {
				t.Errorf("got a hold with the reason %q", got)
			}
			d.checkBucket()
			relay.stop()
			d.expect("stolen_key", d.query("relay/relay.db", "SELECT subject FROM policies WHERE kind = 'stolen' AND value = 'true'"))
		})
	}
}

// The release serves the store after the working tree, and recovers from what that wrote to the bucket.
func TestRollbackNeedsNoRestore(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*deployment){
		"store": func(*deployment) {},
		"bucket": func(d *deployment) {
			d.loseVolume()
			d.run("relay restore", bucketURL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newWithWaitingMail(t)
			relay := d.start()
			d.awaitCopy()
			d.run("relay backup")
			relay.stop()
			d.binary = release.binary
			prepare(d)
			d.start()
			d.checkWaitingMail()
			d.checkBucket()
		})
	}
}

// The relay cannot decrypt the stored generation, so only the row offsite-mail can say that it has that mail.
func TestStoredSegmentsAreReplaced(t *testing.T) {
	t.Parallel()
	d := newWithoutIdentity(t, "relay")
	has, stored := decode(t, d.state("relay", "offsite-mail")).(map[string]any), d.bucket.Keys()
	d.start()
	eventually(t, func() error {
		for _, key := range d.bucket.Keys() {
			if strings.Contains(path.Base(key), "-end-") && !slices.Contains(stored, key) {
				header, _, _ := bytes.Cut(d.bucket.Get(key), []byte{0})
				name := textAt(d.expected, "generation")
				if replaces, _ := at(decode(t, string(header)), "replaces").(map[string]any); has[name] == nil || replaces[name] != has[name] {
					t.Errorf("the new generation replaces %v; want %v", replaces, has)
				}
				return nil
			}
		}
		return errors.New("the relay has completed no new generation")
	})
}

func TestStoredWaitingMailIsDrilled(t *testing.T) {
	t.Parallel()
	d := newWithWaitingMail(t)
	want := map[string]any{"key": "backup.waiting_mail", "value": "on"}
	if got := d.json("relay config show").([]any); !slices.ContainsFunc(got, func(row any) bool { return matches(row, want) }) {
		t.Errorf("got the settings %v; want %v", got, want)
	}
	d.start()
	d.awaitCopy()
	if got := d.json("relay drill"); at(got, "mail_covered") != true {
		t.Errorf("got the drill %v; want it to cover the waiting mail", got)
	}
}

func TestStoredDismissalOfKeptMail(t *testing.T) {
	t.Parallel()
	d := newWithoutIdentity(t, "behind")
	relay := d.start()
	if d.awaitCopy(); d.hasCondition("bucket-mail-kept") {
		t.Error("the relay reports the mail that the operator has left in the bucket")
	}
	relay.stop()
	d.edit("behind/relay.db", "DELETE FROM state WHERE name = 'offsite-mail-dismissed'")
	d.start()
	d.awaitCondition("bucket-mail-kept")
}

func TestStoredAcknowledgementOfExpiry(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "expiring")
	// The message's expiry was postponed by the fixture's age, so the acknowledgement must be too.
	var seen time.Time
	check(t, json.Unmarshal([]byte(d.state("expiring", "expiry-seen")), &seen))
	seen = seen.Add(time.Since(writtenAt[fixture0120]))
	d.edit("expiring/relay.db", fmt.Sprintf("UPDATE state SET value = '%q' WHERE name = 'expiry-seen'", seen.Format(time.RFC3339Nano)))
	start := func() server {
		relay := d.start()
		d.run("relay admin jobs run sweep --confirm") // an old store makes the relay distrust its clock
		return relay
	}
	relay := start()
	if d.hasCondition("mail-expiring") {
		t.Error("the relay reports the mail whose expiry the operator has acknowledged")
	}
	relay.stop()
	d.edit("expiring/relay.db", "DELETE FROM state WHERE name = 'expiry-seen'")
	start()
	d.awaitCondition("mail-expiring")
}

func TestStoredLogOfTransfersAndThefts(t *testing.T) {
	t.Parallel()
	for folder, ops := range at(decode(t, readFile(t, fixture0120, "expected.json")), "log").(map[string]any) {
		d := newWithoutBucket(t, folder)
		for op := range ops.(map[string]any) {
			d.expectObserved("log."+folder+"."+op, d.json("relay log --op", op))
		}
		d.wantWholeRestore()
	}
	d := newWithoutBucket(t, "relay")
	d.expectObserved("deliveries", at(d.json("relay admin deliveries list"), "items"))
}

func TestStoredTokensAndDownloads(t *testing.T) {
	t.Parallel()
	d := newWithWaitingMail(t)
	d.env = append(d.env, "MBX_ADMIN_LISTEN=127.0.0.1:0")
	url := d.start().adminURL()
	wantAccess := func(want bool, names ...string) {
		t.Helper()
		for _, name := range names {
			if code, _ := d.try("relay admin queues --url " + url + " --token-file tokens/" + name); (code == 0) != want {
				t.Errorf("the token %s: got exit code %d; want access: %t", name, code, want)
			}
		}
	}
	wantAccess(false, "lost", "lost-child")
	wantAccess(true, "owner", "owner-child")

	written := decode(t, d.state("relay", "downloads"))
	d.run("relay backup copy.db.age --token-file tokens/owner --url", url)
	eventually(t, func() error {
		if got := decode(t, d.state("relay", "downloads")); at(got, "last") == at(written, "last") || at(got, "times.0") != at(written, "times.0") {
			return fmt.Errorf("the downloads after another: got %v; want those of %v and a later one", got, written)
		}
		return nil
	})

	d.run("relay admin tokens revoke owner --stolen --reason test --yes")
	wantAccess(false, "owner", "owner-child")
}

// Without the log's entry of the restore, only NAME.mail says that the replaced store has mail.
func TestStoredLeftOutMail(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "small")
	d.edit("small/relay.db", "DELETE FROM ops WHERE op = 'restore'")
	d.expectObserved("replaced", d.json("relay backups --replaced"))
	marks, err := filepath.Glob(filepath.Join(d.dir, "small/rollback/*.mail"))
	if err != nil || len(marks) != 1 {
		t.Fatalf("got the files %q and %v; want one", marks, err)
	}
	d.run("relay restore", strings.TrimSuffix(marks[0], ".mail"))
	d.expect("replaced.0.left_out_mail", len(listAt(d.json("relay admin items list"), "items")))
	if _, err := os.Stat(marks[0]); err == nil {
		t.Errorf("%s remains after that store was restored", marks[0])
	}
}
