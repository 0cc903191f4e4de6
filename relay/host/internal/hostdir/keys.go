package hostdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Keyring is the content of keys.json: the current keys, the retired encryption keys (for
// mail that is still in transit) and the rotation records.
type Keyring struct {
	Key       wire.PrivateKey
	Enc       wire.EncPrivateKey
	Retired   []wire.EncPrivateKey
	Rotations [][]byte // signed records, oldest first
}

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

// PublicKeys returns every signing key that the home has had, oldest first and ending in the
// current one.
func (k *Keyring) PublicKeys() (keys []wire.PublicKey, err error) {
	for _, record := range k.Rotations {
		r, err := wire.ParseRotation(record)
		if err != nil {
			return nil, err
		}
		keys = append(keys, r.OldPub)
	}
	return append(keys, k.Key.Public()), nil
}

// ReadKeys reads a key file.
func ReadKeys(path string) (*Keyring, error) {
	data, err := homefile.Read(path)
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
		enc, err := wire.ParseEncPrivateKey(s)
		check("retired_enc_keys", err == nil)
		k.Retired = append(k.Retired, enc)
	}
	for _, s := range d.Rotations {
		_, err := wire.ParseRotation([]byte(s))
		check("rotations", err == nil)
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
	for _, enc := range k.Retired {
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
	n.Retired = append([]wire.EncPrivateKey{k.Enc}, k.Retired...)
	n.Rotations = append(append([][]byte{}, k.Rotations...), record)
	return n, nil
}

// Follows reports whether k is prev after one rotation.
func (k *Keyring) Follows(prev *Keyring) bool {
	if len(k.Rotations) != len(prev.Rotations)+1 {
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
