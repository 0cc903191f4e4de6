package wire

import (
	"bytes"
	"errors"
)

// Errors of ParseKeyFile. None repeats any of the input.
var (
	ErrKeyFile     = errors.New(`not a key file: expected {"publicKey":…,"privateKey":…} or the bare base64 seed`)
	ErrKeyMismatch = errors.New("key file: the public key does not match the private key")
)

// ParseKeyFile parses relay.key, host.key or MBX_RELAY_KEY. It accepts the JSON form or a
// bare base64 seed, with surrounding white space. It returns ErrKeyMismatch if the stored
// public key does not match, and ErrKeyFile for any other problem.
func ParseKeyFile(data []byte) (PrivateKey, error) {
	if len(data) > 4096 {
		return PrivateKey{}, ErrKeyFile
	}
	data = bytes.TrimSpace(data)
	if len(data) == 0 || data[0] != '{' {
		k, err := ParsePrivateKey(string(data))
		if err != nil {
			return PrivateKey{}, ErrKeyFile
		}
		return k, nil
	}
	var pub, priv []byte
	c := newCursor(data)
	err := c.readDocument(func() error {
		return c.readObject(func(name []byte) (err error) {
			switch string(name) {
			case "publicKey":
				pub, err = c.readString()
			case "privateKey":
				priv, err = c.readString()
			default:
				err = ErrKeyFile
			}
			return err
		})
	})
	if err != nil {
		return PrivateKey{}, ErrKeyFile
	}
	key, err := ParsePrivateKey(string(priv))
	if err != nil {
		return PrivateKey{}, ErrKeyFile
	}
	stored, err := ParsePublicKey(string(pub))
	if err != nil {
		return PrivateKey{}, ErrKeyFile
	}
	if stored != key.Public() {
		return PrivateKey{}, ErrKeyMismatch
	}
	return key, nil
}

// FormatKeyFile returns the JSON form of a key file, with a final line break.
func FormatKeyFile(k PrivateKey) []byte {
	return []byte(`{"publicKey":"` + k.Public().String() + `","privateKey":"` + k.Seed() + "\"}\n")
}
