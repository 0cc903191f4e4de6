package dbfile

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxFormerKeys limits how many rotations are followed to find a sender list's signer.
const maxFormerKeys = 1000

// EachSigned calls each for every signed record, and stops at its first error.
func (f *File) EachSigned(ctx context.Context, each func(store.Signed) error) error {
	const selectRotations = "SELECT old_pubkey, record, '', host_name, at, new_pubkey FROM "
	rotations := selectRotations + "rotations"
	if f.Info.Schema >= 7 {
		rotations += " UNION ALL " + selectRotations + "published_rotations"
	}
	return f.Read(ctx, func() error {
		for _, kind := range []struct{ what, query string }{
			{store.SignedSenders, "SELECT target_pubkey, record, sig, '', iat, NULL FROM sender_lists"},
			{store.SignedEncKey, "SELECT host_pubkey, CAST(enc_pub AS BLOB), sig, host_name, at, NULL FROM enc_ads"},
			{store.SignedEncAd, "SELECT host_pubkey, record, sig, '', at, NULL FROM enc_ad_records"},
			{store.SignedRotation, rotations},
		} {
			if err := f.Conn.Query(func(r tables.Row) error {
				s := store.Signed{What: kind.what, Host: r.Key(0), Record: r.Bytes(1), Sig: r.Text(2), Name: r.Text(3), At: r.Time(4), New: r.Key(5)}
				s.Signers = []wire.PublicKey{s.Host}
				if kind.what == store.SignedSenders && namedSigner(s.Record) != s.Host {
					former, err := tables.Reader{Conn: f.Conn}.RotatedFrom(s.Host, maxFormerKeys)
					if err != nil {
						return err
					}
					s.Signers = append(append(s.Signers, former...), f.revokedSigner(s.Record)...)
				}
				if err := ctx.Err(); err != nil {
					return err
				}
				return each(s)
			}, kind.query); err != nil {
				return err
			}
		}
		return nil
	})
}

// revokedSigner returns the host key named in a sender list, if that key is revoked. An
// imported store has lists that rotations moved, but lacks the rotations themselves,
// because the TypeScript relay did not keep them.
func (f *File) revokedSigner(list []byte) []wire.PublicKey {
	key := namedSigner(list)
	if e, err := (tables.Reader{Conn: f.Conn}).Enrolment(key); err != nil || e.Live() {
		return nil // other checks report unreadable rows
	}
	return []wire.PublicKey{key}
}

// namedSigner returns the host key named in a sender list, or zero if the list is malformed.
func namedSigner(list []byte) wire.PublicKey {
	var by struct {
		Key wire.PublicKey `json:"host_pubkey"`
	}
	if wire.Decode(list, &by) != nil {
		return wire.PublicKey{}
	}
	return by.Key
}
