package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// OmittedRotation replaces the signed record of a revoked host's rotation, if a merge or a
// revocation record keeps only the link between its keys.
const OmittedRotation = "{}"

// checkRecords verifies every record that a host signed. The restored relay serves these
// records again, and a restore compares their contents when it merges.
func (v *verification) checkRecords(ctx context.Context, f *sqlite.File) error {
	n, bad, first := 0, 0, ""
	err := f.Signed(ctx, func(s sqlite.Signed) error {
		n++
		if err := v.checked.checkRecord(s); err != nil {
			bad++
			if bad == 1 {
				first = fmt.Sprintf("%s of %s: %v", s.What, s.Host.Fingerprint(), err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if bad > 0 {
		_ = v.failCheck(CheckRecords, "%d of %d signed records are invalid; the first is the %s", bad, n, first)
		return nil
	}
	v.passCheck(CheckRecords, "%d signed records are valid", n)
	return nil
}

// checkRecord verifies a record as of its own time, because it may have expired since.
func checkRecord(s sqlite.Signed) (err error) {
	switch s.What {
	case sqlite.SignedSenders: // after a rotation, a list is still signed by the earlier key
		for _, k := range s.Signers {
			if _, err = wire.ParseSenderList(s.Record, s.Sig, k, s.At); err == nil {
				return nil
			}
		}
		return err
	case sqlite.SignedEncKey:
		enc, err := wire.ParseEncPublicKey(string(s.Record))
		if err != nil {
			return err
		}
		if !s.Host.Verify(wire.EncKeyV1Payload(s.Name, enc), s.Sig) {
			return wire.ErrBadSignature
		}
		return nil
	case sqlite.SignedEncAd:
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
	case sqlite.SignedRotation:
		if string(s.Record) == OmittedRotation {
			return nil
		}
		r, err := wire.ParseRotation(s.Record)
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
