package offsite

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var identity = testkit.AgeIdentity()

// record stores a record in which each letter is a revoked host. The last denial id
// identifies the record.
func (r *rig) record(id int64, revoked string, wantMissing int) {
	r.Helper()
	access := revocation.Record{V: 1, StoreCreated: r.store, LastDenial: id}
	for _, host := range []byte(revoked) {
		access.Revoked = append(access.Revoked, revocation.Enrolment{Key: wire.PublicKey{host}})
	}
	o := PutOptions{Key: r.key, Recipients: []age.Recipient{identity.Recipient()}, Now: created, NewStore: r.init}
	if got, err := r.PutRecord(r.Context(), Record{Access: access, Config: []byte("port: 1")}, o); err != nil || got.Missing != wantMissing {
		r.Fatalf("record %d: got %d missing, %v; want %d", id, got.Missing, err, wantMissing)
	}
}

func (r *rig) wantRecords(warnings int, want ...int64) {
	r.Helper()
	records, warned, err := r.Records(r.Context(), created, []age.Identity{identity})
	var got []int64
	for _, record := range records {
		got = append(got, record.Access.LastDenial)
	}
	if err != nil || !slices.Equal(got, want) || len(warned) != warnings {
		r.Errorf("got records %v, %q, %v; want %v and %d warnings", got, warned, err, want, warnings)
	}
}

func TestRecords(t *testing.T) {
	r := newRig(t)
	r.wantRecords(0)
	r.record(1, "", 0)
	r.record(1, "", 0)
	if keys := r.server.Keys(); len(keys) != 1 {
		t.Fatalf("got %q; want an unchanged record stored once", keys)
	}
	r.record(2, "a", 0)
	r.wantRecords(0, 2)
	if _, _, err := r.Records(t.Context(), created, nil); !errors.Is(err, backup.ErrEncrypted) {
		t.Errorf("without an identity: got %v; want ErrEncrypted", err)
	}
	if _, _, err := r.Records(t.Context(), created, []age.Identity{testkit.AgeIdentity()}); err == nil {
		t.Error("with another identity: got no error")
	}

	keys := r.server.Keys()
	r.server.Put(keys[1], r.server.Get(keys[0])) // an old record under the newest name
	r.wantRecords(1, 1)
	r.server.Put(keys[0], []byte("{"))
	if _, _, err := r.Records(t.Context(), created, []age.Identity{identity}); err == nil {
		t.Error("no intact record: got no error")
	}
	r.record(2, "a", 0) // supersedes the damaged ones
	r.wantRecords(0, 2)
}

func TestRecordsOfARolledBackStore(t *testing.T) {
	r := newRig(t)
	r.record(1, "ab", 0)
	r.record(2, "a", 1)
	for id := range int64(keepRecords + 5) {
		r.record(10+id, "acd", 1) // more revocations than before, but not b's
	}
	r.wantRecords(0, 1, 10+keepRecords+4)
	if got := len(r.server.Keys()); got != keepRecords+1 {
		t.Errorf("got %d records; want %d and the pinned one", got, keepRecords)
	}
	r.record(50, "abcd", 0)
	r.wantRecords(0, 50)
}

func TestRecordsOfALaterStore(t *testing.T) {
	r := newRig(t)
	r.record(1, "ab", 0)
	r.store = created.Add(time.Hour) // started empty by accident
	r.record(2, "", 2)
	if records, _, err := r.Records(t.Context(), r.store, []age.Identity{identity}); err != nil || len(records) != 2 {
		t.Errorf("for a backup of the later store: got %d records, %v; want both", len(records), err)
	}
	r.store, r.init = created.Add(2*time.Hour), true // and then on purpose
	for id := range int64(keepRecords + 1) {
		r.record(10+id, "", 0)
	}
	r.init = false
	r.record(30, "", 0)
	r.wantRecords(0, 1, 30)
}

func TestUnencryptedRecordOmitsTheConfiguration(t *testing.T) {
	r := newRig(t)
	testkit.Must(r.PutRecord(t.Context(), Record{Access: revocation.Record{StoreCreated: created}, Config: []byte("secret")}, PutOptions{Key: r.key}))
	r.record(2, "", 0)
	for i, key := range r.server.Keys() {
		e := testkit.Must(r.Folder.parseSigned[envelope](recordContext, r.server.Get(key)))
		encrypted := bytes.HasPrefix(e.Payload, []byte("age-encryption.org/"))
		if record := testkit.Must(e.openRecord([]age.Identity{identity})); encrypted != (i == 1) || encrypted != (record.Config != nil) {
			t.Errorf("%s: got encrypted %v, configuration %q", key, encrypted, record.Config)
		}
	}
}
