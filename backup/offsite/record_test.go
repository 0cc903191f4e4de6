package offsite

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

var identity = must(age.GenerateX25519Identity())

// record stores a record with so many revocations. Its last denial id identifies it.
func (r *rig) record(id int64, revoked int) Stored {
	access := sqlite.Access{V: 1, StoreCreated: r.store, LastDenial: id, Revoked: make([]sqlite.RevokedEnrolment, revoked)}
	for i := range access.Revoked {
		access.Revoked[i].Key = r.key.Public()
	}
	return must(r.PutRecord(r.Context(), r.key, Record{access, []byte("port: 1")}, []age.Recipient{identity.Recipient()}, created))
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
	r.record(1, 0)
	r.record(1, 0)
	if keys := r.server.Keys(); len(keys) != 1 {
		t.Fatalf("got %q; want an unchanged record stored once", keys)
	}
	r.record(2, 1)
	r.wantRecords(0, 2)
	if _, _, err := r.Records(t.Context(), created, nil); !errors.Is(err, backup.ErrEncrypted) {
		t.Errorf("without an identity: got %v; want ErrEncrypted", err)
	}
	if _, _, err := r.Records(t.Context(), created, []age.Identity{must(age.GenerateX25519Identity())}); err == nil {
		t.Error("with another identity: got no error")
	}

	keys := r.server.Keys()
	r.server.Put(keys[1], r.server.Get(keys[0])) // an old record under the newest name
	r.wantRecords(1, 1)
	r.server.Put(keys[0], []byte("{"))
	if _, _, err := r.Records(t.Context(), created, []age.Identity{identity}); err == nil {
		t.Error("no intact record: got no error")
	}
	r.record(2, 1) // replaces the damaged one
	r.wantRecords(0, 2)
}

func TestRecordsOfARolledBackStore(t *testing.T) {
	r := newRig(t)
	r.record(1, 3)
	for id := range int64(keepRecords + 5) {
		if stored := r.record(10+id, 1); stored.Missing != 2 {
			t.Fatalf("got %d missing revocations; want 2", stored.Missing)
		}
	}
	r.wantRecords(0, 1, 10+keepRecords+4)
	if got := len(r.server.Keys()); got != keepRecords+1 {
		t.Errorf("got %d records; want %d and the fullest", got, keepRecords)
	}
	if stored := r.record(50, 3); stored.Missing != 0 {
		t.Errorf("after a merge: got %d missing revocations; want 0", stored.Missing)
	}
	r.wantRecords(0, 50)
}

func TestRecordsOfALaterStore(t *testing.T) {
	r := newRig(t)
	r.record(1, 3)
	r.store = created.Add(time.Hour)
	for id := range int64(keepRecords + 1) {
		r.record(10+id, 0)
	}
	r.wantRecords(0, 1, 10+keepRecords)
}

func TestUnencryptedRecordOmitsTheConfiguration(t *testing.T) {
	r := newRig(t)
	must(r.PutRecord(t.Context(), r.key, Record{sqlite.Access{StoreCreated: created}, []byte("secret")}, nil, created))
	r.record(2, 0)
	for i, key := range r.server.Keys() {
		e := must(parseSigned[envelope](r.Folder, recordContext, r.server.Get(key)))
		encrypted := bytes.HasPrefix(e.Payload, []byte("age-encryption.org/"))
		if record := must(e.open([]age.Identity{identity})); encrypted != (i == 1) || encrypted != (record.Config != nil) {
			t.Errorf("%s: got encrypted %v, configuration %q", key, encrypted, record.Config)
		}
	}
}
