package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/parallel"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// OmittedRotation replaces the signed record of a revoked host's rotation, if a merge or a
// revocation record keeps only the link between its keys.
const OmittedRotation = "{}"

// checkRecords verifies every record that a host signed. The restored relay serves these
// records again, and a restore compares their contents when it merges.
func (v *verification) checkRecords(ctx context.Context, f *sqlite.File) error {
	tally := recordTally{known: v.Cache, oneCore: v.oneCore}
	if err := f.Signed(ctx, tally.addRecord); err != nil {
		return err
	}
	tally.checkPending()
	if tally.bad > 0 {
		_ = v.failCheck(CheckRecords, "%d of %s %s invalid; the first is the %s", tally.bad, display.Plural(tally.checked, "signed record"),
			display.Agree(tally.bad, "is", "are"), tally.firstFault)
		return nil
	}
	v.passCheck(CheckRecords, "%s", display.PluralOf(tally.checked, "signed record is valid", "signed records are valid"))
	return nil
}

// A batch of records is checked when it reaches either limit.
const (
	maxPendingRecords = 1024
	maxPendingBytes   = 1 << 20
)

// recordTally checks records in batches, and counts the results in the order of the records.
type recordTally struct {
	known        *CheckCache // may be nil
	oneCore      bool
	pending      []store.Signed
	pendingBytes int
	checked, bad int
	firstFault   string
}

func (t *recordTally) addRecord(s store.Signed) error {
	t.pending = append(t.pending, s)
	t.pendingBytes += len(s.Record) + len(s.Sig) + len(s.Name)
	if len(t.pending) >= maxPendingRecords || t.pendingBytes >= maxPendingBytes {
		t.checkPending()
	}
	return nil
}

func (t *recordTally) checkPending() {
	var faults, more []error
	if half := len(t.pending) / 2; t.oneCore {
		faults = t.known.checkBatch(t.pending)
	} else {
		parallel.Run(
			func() { faults = t.known.checkBatch(t.pending[:half]) },
			func() { more = t.known.checkBatch(t.pending[half:]) })
	}
	faults = append(faults, more...)
	for i, s := range t.pending {
		if faults[i] == nil {
			continue
		}
		if t.bad++; t.bad == 1 {
			t.firstFault = fmt.Sprintf("%s of %s: %v", s.What, s.Host.Fingerprint(), faults[i])
		}
	}
	t.checked += len(t.pending)
	t.pending, t.pendingBytes = nil, 0
}

// checkRecord verifies a record as of its own time, because it may have expired since.
func checkRecord(s store.Signed) error { return checkRecordWith(s, wire.ParseRotation) }

func checkRecordWith(s store.Signed, parseRotation func([]byte) (wire.Rotation, error)) (err error) {
	switch s.What {
	case store.SignedSenders: // after a rotation, a list is still signed by the earlier key
		for _, k := range s.Signers {
			if _, err = wire.ParseSenderList(s.Record, s.Sig, k, s.At); err == nil {
				return nil
			}
		}
		return err
	case store.SignedEncKey:
		enc, err := wire.ParseEncPublicKey(string(s.Record))
		if err != nil {
			return err
		}
		if !s.Host.Verify(wire.EncKeyV1Payload(s.Name, enc), s.Sig) {
			return wire.ErrBadSignature
		}
		return nil
	case store.SignedEncAd:
		var claimed struct {
			Host string `json:"host"`
			IAT  string `json:"iat"`
		}
		if err := json.Unmarshal(s.Record, &claimed); err != nil {
			return wire.ErrMalformed
		}
		var iat time.Time
		if iat, err = wire.ParseTime(claimed.IAT); err == nil {
			_, err = wire.ParseEncAd(s.Record, s.Sig, claimed.Host, s.Host, iat)
		}
		return err
	case store.SignedRotation:
		if string(s.Record) == OmittedRotation {
			return nil
		}
		r, err := parseRotation(s.Record)
		if err != nil {
			return err
		}
		if r.OldPub != s.Host || r.NewPub != s.New {
			return errors.New("it names different keys")
		}
		return nil
	}
	return fmt.Errorf("unknown kind of signed record: %s", s.What)
}
