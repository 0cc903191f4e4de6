package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// newHosted unpacks the 0.10.0 fixture, and selects its relay with accounts and that relay's bucket.
func newHosted(t *testing.T) *deployment {
	d := serveDeployment(unpack(t, current, fixture0100))
	d.configureHosted()
	return d
}

func (d *deployment) configureHosted() {
	d.useFixedIssuer()
	d.turnSchedulesOff()
	d.env = slices.Concat(d.env, d.bucket.Env(), []string{"MBX_RELAY_DIR=hosted", "MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_ALLOW_UNENCRYPTED=true",
		"MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000", "MBX_HEARTBEAT_URL=http://monitor.invalid/production"})
}

// policies returns the policies of the hosted relay's stopped store.
func (d *deployment) policies() (rows []any) {
	db := openDatabase(d.t, d.dir, "hosted/relay.db")
	defer db.Close()
	for _, row := range column(d.t, db, "SELECT json_object('kind', kind, 'subject', subject, 'value', json(value)) FROM policies WHERE value IS NOT NULL") {
		rows = append(rows, decode(d.t, row))
	}
	return rows
}

// The backup has only the host alpha, so a recovery gets everything else from the bucket's records.
func TestStoredAccounts(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*deployment){
		"store": func(d *deployment) {
			d.expectObserved("hosted.hosts", at(d.json("relay admin hosts list"), "items"))
		},
		"recovery": func(d *deployment) {
			key := decode(d.t, readFile(d.t, d.dir, "hosted/relay.key"))
			d.env = append(d.env, "MBX_RELAY_KEY="+textAt(key, "privateKey"), "MBX_RELAY_RESTORE_IF_EMPTY=true")
			check(d.t, os.RemoveAll(filepath.Join(d.dir, "hosted")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newHosted(t)
			written := d.policies()
			prepare(d)
			d.startRelay().stop()
			for _, difference := range differences("policies", d.policies(), written) {
				t.Error(difference)
			}
			relay := d.startRelay()
			d.expectObserved("hosted.denials", at(d.json("relay admin deny list"), "items"))
			for _, tt := range []struct{ host, account, signIn, want string }{
				{"alpha", "acme", "alpha", "200"},
				{"clone", "acme", "alpha", "403 DENIED SIGN_IN_USED"},
				{"stolen", "acme", "stolen", "403 REVOKED"},
				{"thief", "acme", "stolen", "403 DENIED SIGN_IN_USED"},
				{"heir", "acme", "leaver", "200"}, // the sign-in of a host that left is free
				{"pardoned", "acme", "pardoned", "200"},
				{"lost", "small", "lost", "403 DENIED"},
				{"successor", "small", "successor", "200"},
				{"extra", "small", "extra", "403 DENIED ACCOUNT_FULL"},
			} {
				if got := relay.enrolWithAccount(tt.host, tt.account, tt.signIn); !strings.HasPrefix(got, tt.want) {
					t.Errorf("enrolment of %s: got %s; want %s", tt.host, got, tt.want)
				}
			}
			d.checkBucket()
		})
	}
}

// The bucket's marker says which monitors are production's, and a staging copy remembers its own.
func TestStoredMonitors(t *testing.T) {
	t.Parallel()
	d := newHosted(t)
	key := textAt(decode(t, readFile(t, d.dir, "hosted/relay.key")), "privateKey")
	wantRehearsal := func(folder, monitor string, want bool) {
		t.Helper()
		s := d.with("MBX_RELAY_KEY="+key, "MBX_RELAY_RESTORE_IF_EMPTY=true", "MBX_BACKUP_READ_ONLY=true",
			"MBX_RELAY_DIR="+folder, "MBX_HEARTBEAT_URL=http://monitor.invalid/"+monitor)
		defer s.startRelay().stop()
		if _, status := s.try("relay status"); at(status, "relay.ready") != true || (at(status, "relay.setup.rehearsal") == true) != want {
			t.Errorf("the copy %s: got %v; want a ready relay with rehearsal: %t", folder, status, want)
		}
	}
	wantRehearsal("same", "production", true)
	wantRehearsal("other", "staging", false)
	for _, object := range d.bucket.Keys() {
		if strings.Contains(object, "/writer-") {
			d.bucket.Delete(object)
		}
	}
	wantRehearsal("new", "staging", true)
	wantRehearsal("staging", "staging", false)
}
