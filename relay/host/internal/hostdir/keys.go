package hostdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Keyring is the content of keys.json: the current keys, the retired encryption keys (for
// mail that is still in transit) and the rotation records.
type Keyring struct {
	Key       wire.PrivateKey
	Enc       wire.EncPrivateKey
	Retired   []RetiredKey // newest first
	Rotations [][]byte     // signed records, oldest first
}

// RetiredKey returns a retired encryption key. Parsing one takes a scalar multiplication, and few
// commands use any.
type RetiredKey func() (wire.EncPrivateKey, error)

const (
	// MaxRotations is how many records and retired keys a rotation keeps. With the longest host
	// name they take less than homefile.MaxSize, so every release can read the file.
	MaxRotations = 1500

	maxKeysSize = 2 * homefile.MaxSize // older releases wrote beyond their own limit
)

type keysDoc struct {
	V         int      `json:"v"`
	HostKey   string   `json:"host_key"`
	EncKey    string   `json:"enc_key"`
	Retired   []string `json:"retired_enc_keys"`
	Rotations []string `json:"rotations"`
}

// ErrBadKeys is returned for a key file that cannot be parsed.
var ErrBadKeys = errors.New("keys.json is not a valid key file: restore it from a backup; with a new key, every peer would reject this host")

// ErrNoKeys is returned for a home without keys.json.
var ErrNoKeys = errors.New("keys.json is missing: restore it from a backup; with a new key, every peer would reject this host")

// NewKeyring generates a new signing key and encryption key.
func NewKeyring() (*Keyring, error) {
	key, err := wire.GenerateKey()
	if err != nil {
		return nil, err
	}
	enc, err := wire.GenerateEncKey()
	if err != nil {
		return nil, err
	}
	return &Keyring{Key: key, Enc: enc}, nil
}

// PublicKeys returns the signing keys in the rotation records, oldest first and ending in the
// current one.
func (k *Keyring) PublicKeys() (keys []wire.PublicKey, err error) {
	for _, record := range k.Rotations {
		r, err := wire.ParseUnverifiedRotation(record)
		if err != nil {
			return nil, err
		}
		keys = append(keys, r.OldPub)
	}
	return append(keys, k.Key.Public()), nil
}

// ReadKeys reads a key file, and verifies all its rotation records.
func ReadKeys(path string) (*Keyring, error) {
	return readKeys(path, func(record []byte) bool {
		_, err := wire.ParseRotation(record)
		return err == nil
	})
}

func readKeys(path string, isValid func(record []byte) bool) (*Keyring, error) {
	data, err := homefile.ReadUpTo(path, maxKeysSize)
	if err != nil {
		return nil, err
	}
	var d keysDoc
	if err := input.JSON(data, &d); err != nil {
		return nil, fmt.Errorf("%w (%w)", ErrBadKeys, err)
	}
	var invalid error
	check := func(field string, ok bool) { // the parsers' errors could quote key material
		if !ok && invalid == nil {
			invalid = input.BadField(data, field, "is missing or invalid")
		}
	}
	check("v", d.V == 1)
	k := new(Keyring)
	k.Key, err = wire.ParsePrivateKey(d.HostKey)
	check("host_key", err == nil)
	k.Enc, err = wire.ParseEncPrivateKey(d.EncKey)
	check("enc_key", err == nil)
	for _, s := range d.Retired {
		seed, err := wire.DecodeBase64(s)
		check("retired_enc_keys", err == nil && len(seed) == 32)
		k.Retired = append(k.Retired, sync.OnceValues(func() (wire.EncPrivateKey, error) { return wire.ParseEncPrivateKey(s) }))
	}
	for _, s := range d.Rotations {
		check("rotations", isValid([]byte(s)))
		k.Rotations = append(k.Rotations, []byte(s))
	}
	if invalid != nil {
		return nil, fmt.Errorf("%w (%w)", ErrBadKeys, invalid)
	}
	return k, nil
}

// Write stores the keys durably at path.
func (k *Keyring) Write(path string) error {
	d := keysDoc{V: 1, HostKey: k.Key.Seed(), EncKey: k.Enc.Seed(), Retired: []string{}, Rotations: []string{}}
	for _, retired := range k.Retired {
		enc, err := retired()
		if err != nil {
			return err
		}
		d.Retired = append(d.Retired, enc.Seed())
	}
	for _, r := range k.Rotations {
		d.Rotations = append(d.Rotations, string(r))
	}
	return writeJSON(path, d)
}

// Next returns the keyring that results from rotating k to new keys.
func (k *Keyring) Next(host string, now time.Time) (*Keyring, error) {
	n, err := NewKeyring()
	if err != nil {
		return nil, err
	}
	record := wire.MakeRotation(k.Key, n.Key, host, n.Enc.Public(), now)
	retired := func() (wire.EncPrivateKey, error) { return k.Enc, nil }
	n.Retired = append([]RetiredKey{retired}, k.Retired[:min(len(k.Retired), MaxRotations-1)]...)
	n.Rotations = append(slices.Clone(k.Rotations[max(0, len(k.Rotations)-(MaxRotations-1)):]), record)
	return n, nil
}

// Follows reports whether k is prev after one rotation.
func (k *Keyring) Follows(prev *Keyring) bool {
	if n := len(prev.Rotations) + 1; len(k.Rotations) != n && len(k.Rotations) != min(n, MaxRotations) { // older releases kept all
		return false
	}
	r, err := wire.ParseRotation(k.Rotations[len(k.Rotations)-1])
	return err == nil && r.OldPub == prev.Key.Public() && r.NewPub == k.Key.Public()
}

// RotateKeys replaces keys.json in two steps: it writes the new keyring to keys.next.json,
// then renames that file. After a crash between the steps, the next call completes the
// rotation with the same new keys. crashPoint is a hook for crash tests.
func RotateKeys(home, host string, now time.Time, crashPoint func(string)) (k *Keyring, resumed bool, err error) {
	cur, err := ReadKeys(filepath.Join(home, KeysFile))
	if err != nil {
		return nil, false, err
	}
	// Refuse to rotate a mounted secret, which would bring the retired key back at the next start.
	if err := homefile.Check(filepath.Join(home, KeysFile)); err != nil {
		return nil, false, err
	}
	staged := filepath.Join(home, NextKeysFile)
	k, err = ReadKeys(staged)
	switch {
	case err == nil && k.Follows(cur):
		resumed = true
	case err == nil || errors.Is(err, ErrBadKeys):
		return nil, false, fmt.Errorf("%[1]s is not a valid rotation of %[2]s: move %[1]s away and run agentmbx rotate-key again", NextKeysFile, KeysFile)
	case errors.Is(err, os.ErrNotExist):
		if k, err = cur.Next(host, now); err != nil {
			return nil, false, err
		}
		if err := k.Write(staged); err != nil {
			return nil, false, err
		}
	default:
		return nil, false, err
	}
	crashPoint("rotate:staged")
	if err := os.Rename(staged, filepath.Join(home, KeysFile)); err != nil {
		return nil, false, err
	}
	return k, resumed, homefile.SyncDir(home)
}
