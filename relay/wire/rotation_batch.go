package wire

import "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"

// A RotationBatch checks stored rotations for damage, in under half the time of [ParseRotation].
// The zero value is empty.
//
// It must not admit new records. The holder of a key can craft a signature that passes in a batch,
// but that [PublicKey.Verify] and hosts refuse. Neither damage nor anyone else can produce one.
type RotationBatch struct{ verifier *ed25519.BatchVerifier }

// Parse is like [ParseUnverifiedRotation], and adds the rotation's signatures to b.
func (b *RotationBatch) Parse(doc []byte) (Rotation, error) {
	r, err := ParseUnverifiedRotation(doc)
	if err != nil {
		return Rotation{}, err
	}
	oldSig, oldOK := decodeSignature(r.OldSig)
	newSig, newOK := decodeSignature(r.NewSig)
	if !oldOK || !newOK {
		return Rotation{}, ErrBadSignature
	}
	if b.verifier == nil {
		b.verifier = ed25519.NewBatchVerifier().ForceNoPublicKeyExpansion()
	}
	b.verifier.Add(r.OldPub[:], r.Rec, oldSig)
	b.verifier.Add(r.NewPub[:], r.Rec, newSig)
	return r, nil
}

// Verify reports whether all signatures in b are valid. If it returns false, only [ParseRotation]
// can tell which are not: a batch also refuses weak keys, which the protocol allows.
func (b *RotationBatch) Verify() bool { return b.verifier == nil || b.verifier.VerifyBatchOnly(nil) }
