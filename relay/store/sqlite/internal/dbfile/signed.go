package dbfile

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Signed is a signed record in a store at rest.
type Signed struct {
	What    string           // SignedSenders and the others
	Host    wire.PublicKey   // whose it is
	Signers []wire.PublicKey // who may have signed it: the host, or a key it had before
	Name    string           // the host's, where the record has no place for it
	Record  []byte           // of SignedEncKey: the sealing key
	Sig     string
	At      time.Time
	New     wire.PublicKey // of SignedRotation: the key that Host became
}

// Kinds of signed record.
const (
	SignedSenders  = "sender list"
	SignedEncKey   = "v1 sealing key"
	SignedEncAd    = "sealing key"
	SignedRotation = "key rotation"
)

// maxFormerKeys bounds the search for who signed a list that rotations moved.
const maxFormerKeys = 1000

// EachSigned calls each for every signed record, and stops at its first error.
func (f *File) EachSigned(ctx context.Context, each func(Signed) error) error {
	const selectRotations = "SELECT old_pubkey, record, '', host_name, at, new_pubkey FROM "
	rotations := selectRotations + "rotations"
	if f.Info.Schema >= 7 {
		rotations += " UNION ALL " + selectRotations + "published_rotations"
	}
	return f.Read(ctx, func() error {
		for _, kind := range []struct{ what, query string }{
			{SignedSenders, "SELECT target_pubkey, record, sig, '', iat, NULL FROM sender_lists"},
			{SignedEncKey, "SELECT host_pubkey, CAST(enc_pub AS BLOB), sig, host_name, at, NULL FROM enc_ads"},
			{SignedEncAd, "SELECT host_pubkey, record, sig, '', at, NULL FROM enc_ad_records"},
			{SignedRotation, rotations},
		} {
			if err := f.Conn.Query(func(r tables.Row) error {
				s := Signed{What: kind.what, Host: r.Key(0), Record: r.Bytes(1), Sig: r.Text(2), Name: r.Text(3), At: r.Time(4), New: r.Key(5)}
				s.Signers = []wire.PublicKey{s.Host}
				if kind.what == SignedSenders {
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

// revokedSigner is the key that a sender list names as its host's, when that is a
// revoked one: a store that was imported has lists that rotations moved, but not
// those rotations, which its relay did not keep.
func (f *File) revokedSigner(list []byte) []wire.PublicKey {
	var by struct {
		Key wire.PublicKey `json:"host_pubkey"`
	}
	if wire.Decode(list, &by) != nil {
		return nil
	}
	if e, err := (tables.Reader{Conn: f.Conn}).Enrolment(by.Key); err != nil || e.Live() {
		return nil // what cannot be read, the other checks find
	}
	return []wire.PublicKey{by.Key}
}
