package offsite

import (
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// envelope is a Record in the bucket.
type envelope struct {
	V         int            `json:"v"` // 1
	Name      string         `json:"name"`
	At        time.Time      `json:"at"`
	RelayKey  wire.PublicKey `json:"relay_pubkey"`
	Encrypted bool           `json:"encrypted"`
	Writer    string         `json:"writer,omitempty"`
	// Pinned names the older records with entries that this one lacks, such as the full
	// record to which it adds changes. They are kept, and merged with it.
	Pinned []string `json:"pinned,omitempty"`
	// Digest is equal for equal records and recipients. It is keyed, so that it does not
	// confirm a guess at the contents.
	Digest  []byte `json:"digest"`
	Payload []byte `json:"payload"` // the Record: JSON, then gzip, then age
	// Access is the record's Access, encrypted with a key derived from the relay key. The
	// relay compares it with its store, and may not have the age identity.
	Access []byte `json:"access"`
}

// deriveKey returns a key for one purpose.
func deriveKey(key wire.PrivateKey, purpose string) []byte {
	derived, _ := hkdf.Key(sha256.New, []byte(key.Seed()), nil, recordContext+purpose, 32) // the length is valid
	return derived
}

func accessCipher(key wire.PrivateKey) cipher.AEAD {
	block, _ := aes.NewCipher(deriveKey(key, "access")) // the key has a valid length
	aead, _ := cipher.NewGCMWithRandomNonce(block)      // the block is AES
	return aead
}

// newEnvelope returns r without a name. Without recipients, r is not encrypted and its
// configuration file is left out.
func newEnvelope(key wire.PrivateKey, r Record, to []age.Recipient, now time.Time) (envelope, error) {
	if len(to) == 0 {
		r.Config = nil
	}
	record, err := compressJSON(r)
	access, accessErr := compressJSON(r.Access)
	if err := errors.Join(err, accessErr); err != nil {
		return envelope{}, err
	}
	digest := hmac.New(sha256.New, deriveKey(key, "digest"))
	fmt.Fprintf(digest, "%v %s", to, record)
	e := envelope{V: 1, At: now, RelayKey: key.Public(), Encrypted: len(to) > 0, Digest: digest.Sum(nil),
		Payload: record, Access: accessCipher(key).Seal(nil, nil, access, nil)}
	if !e.Encrypted {
		return e, nil
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, to...)
	if err != nil {
		return envelope{}, err
	}
	_, _ = w.Write(record) // a buffer does not fail
	err = w.Close()
	e.Payload = sealed.Bytes()
	return e, err
}

// otherIdentityError is backup.ErrOtherIdentity for a record.
type otherIdentityError struct{}

func (otherIdentityError) Error() string { return "it is encrypted to another age identity" }
func (otherIdentityError) Unwrap() error { return backup.ErrOtherIdentity }

func (e envelope) openRecord(ids []age.Identity) (r Record, err error) {
	var in io.Reader = bytes.NewReader(e.Payload)
	switch {
	case e.V != 1:
		return r, errors.New("it was written by a newer version of agentmbx")
	case e.Encrypted && len(ids) == 0:
		return r, backup.ErrEncrypted
	case e.Encrypted:
		if in, err = age.Decrypt(in, ids...); err != nil {
			return r, otherIdentityError{}
		}
	}
	return decompressJSON[Record](in)
}

func (e envelope) openAccess(key wire.PrivateKey) (revocation.Record, error) {
	zipped, err := accessCipher(key).Open(nil, nil, e.Access, nil)
	if err != nil {
		return revocation.Record{}, err
	}
	return decompressJSON[revocation.Record](bytes.NewReader(zipped))
}

// recordJSON is the format of encoding/json, but streamed: that package buffers the whole text.
var recordJSON = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false))

func compressJSON[T any](v T) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	err := errors.Join(json.MarshalEncode(jsontext.NewEncoder(z, recordJSON), v), z.Close())
	return b.Bytes(), err
}

func decompressJSON[T any](in io.Reader) (v T, err error) {
	if in, err = gzip.NewReader(in); err == nil {
		err = json.UnmarshalDecode(jsontext.NewDecoder(in, recordJSON), &v)
	}
	return v, err
}
