package backup

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRecordsAreCountedInOrderAcrossBatches(t *testing.T) {
	t.Parallel()
	const total, valid = 2*maxPendingRecords + 3, 7
	for _, oneCore := range []bool{true, false} {
		tally := recordTally{check: checkRecord, oneCore: oneCore}
		for i := range total {
			s := sqlite.Signed{What: sqlite.SignedRotation, Host: wire.PublicKey{byte(i), byte(i >> 8)}, Record: []byte("damaged")}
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
