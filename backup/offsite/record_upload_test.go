package offsite

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Uploads of changes keep their full record and the one before it, however many follow.
func TestChangesKeepTheirFullRecords(t *testing.T) {
	r := newRig(t)
	o := PutOptions{Key: r.key, Now: created}
	record := func(id int64) Record {
		return Record{Access: revocation.Record{V: 1, StoreCreated: r.store, LastDenial: id}}
	}
	testkit.Must(r.PutRecord(t.Context(), record(1), o))
	full := testkit.Must(r.PutRecord(t.Context(), record(2), o))
	last := full
	for id := int64(3); id <= 20; id++ {
		last = testkit.Must(r.PutChanges(t.Context(), record(id), last, o))
	}
	r.wantRecords(0, 2, 20)
	keys := r.server.Keys()
	if len(keys) != keepRecords+2 {
		t.Errorf("got %d objects; want %d uploads of changes and 2 full records", len(keys), keepRecords)
	}
	if _, err := r.PutChanges(t.Context(), record(21), full, o); !errors.Is(err, ErrNeedsFullRecord) {
		t.Errorf("after another upload: got %v; want ErrNeedsFullRecord", err)
	}

	base := keys[slices.IndexFunc(keys, func(key string) bool { return strings.HasSuffix(key, full.Name) })]
	r.server.Delete(base)
	r.wantRecords(1, 1, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20)
	if _, err := r.PutChanges(t.Context(), record(21), last, o); !errors.Is(err, ErrNeedsFullRecord) {
		t.Errorf("without the full record: got %v; want ErrNeedsFullRecord", err)
	}
}
