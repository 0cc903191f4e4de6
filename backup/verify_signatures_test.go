package backup

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRecordsAreCountedInOrderAcrossBatches(t *testing.T) {
	t.Parallel()
	const total, valid = 2*maxPendingRecords + 3, 7
	for _, oneCore := range []bool{true, false} {
		tally := recordTally{oneCore: oneCore}
		for i := range total {
			s := store.Signed{What: store.SignedRotation, Host: wire.PublicKey{byte(i), byte(i >> 8)}, Record: []byte("damaged")}
			if i < valid {
				s.Record = []byte(OmittedRotation)
			}
			if err := tally.addRecord(s); err != nil {
				t.Fatal(err)
			}
		}
		tally.checkPending()
		first := wire.PublicKey{valid}.Fingerprint()
		if tally.checked != total || tally.bad != total-valid || !strings.Contains(tally.firstFault, first) {
			t.Errorf("got %+v; want %d of %d invalid, first %s", tally, total-valid, total, first)
		}
	}
}

// Whichever byte of a rotation changes, a batch has the same results as separate checks.
func TestBatchOfRecordsAgreesWithSeparateChecks(t *testing.T) {
	t.Parallel()
	from, to := backuptest.Key("alpha"), backuptest.Key("beta")
	good := store.Signed{What: store.SignedRotation, Host: from.Public(), New: to.Public(),
		Record: wire.MakeRotation(from, to, "alpha", wire.EncPublicKey{9}, backuptest.Day0)}
	for _, known := range []*CheckCache{nil, {}} {
		for i := range good.Record {
			changed := good
			changed.Record = slices.Clone(good.Record)
			changed.Record[i] ^= 1 << (i % 3)
			want := fmt.Sprint([]error{nil, checkRecord(changed), nil})
			for range 2 { // a failure must not be remembered as a success
				testkit.Equal(t, fmt.Sprint("byte ", i), fmt.Sprint(known.checkBatch([]store.Signed{good, changed, good})), want)
			}
		}
	}
}

func TestHashOfASignedRecordCoversEveryField(t *testing.T) {
	records := []store.Signed{{}, {What: "x"}, {Host: backuptest.RelayKey}, {Signers: []wire.PublicKey{backuptest.RelayKey}}, {Name: "x"},
		{Record: []byte("x")}, {Sig: "x"}, {At: backuptest.Day0}, {New: backuptest.RelayKey}}
	hashes := map[[32]byte]bool{}
	for _, s := range records {
		hashes[hashRecord(s)] = true
	}
	testkit.Equal(t, "different hashes", len(hashes), 1+reflect.TypeFor[store.Signed]().NumField())
}
