// Package account signs a host in at an accounts issuer, keeps its cloud key, and
// gets tokens for a relay.
//
// Tokens are kept only in memory and never appear in errors. Responses from an issuer
// have a size limit and a timeout. Redirects are not followed. A token is renewed when a
// fifth of its lifetime, at most two minutes, is left.
package account

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of the files in a host's home folder.
const (
	File    = "account.json"
	KeyFile = "cloud.key"
)

// Record is the stored result of a sign-in, which identifies this host to its issuer. It
// contains no secret.
type Record struct {
	V             int       `json:"v"`
	Base          string    `json:"base"`
	HostID        string    `json:"host_id"`
	ClientID      string    `json:"client_id"`
	TokenEndpoint string    `json:"token_endpoint"`
	JWKSURI       string    `json:"jwks_uri"`
	Resources     Resources `json:"resources"`
}

// Resources holds the audiences for which the issuer grants tokens. Each may be empty.
type Resources struct {
	API   string `json:"api"`
	Relay string `json:"relay"`
}

// Errors about the account files. Each message includes the fix.
var (
	ErrNoRecord  = errors.New("this host is not signed in: run agentmbx login --base-url URL")
	ErrBadRecord = errors.New("account.json is invalid: sign in again with agentmbx login --base-url URL")
	ErrNoKey     = errors.New("cloud.key is missing: restore it from a backup, or run agentmbx logout and then agentmbx login --base-url URL")
	errBadKey    = errors.New("cloud.key is not a key file: restore it from a backup, or move it away and run agentmbx logout and then agentmbx login --base-url URL")
)

// ReadRecord reads a home's account.json. It returns ErrNoRecord when there is
// none.
func ReadRecord(home string) (Record, error) {
	data, err := homefile.Read(filepath.Join(home, File))
	if errors.Is(err, os.ErrNotExist) {
		return Record{}, ErrNoRecord
	}
	if err != nil {
		return Record{}, err
	}
	var r Record
	if err = input.JSON(data, &r); err == nil && r.V != 1 {
		err = input.BadField(data, "v", "must be 1")
	}
	if err == nil {
		err = r.validate(data)
	}
	if err != nil {
		return Record{}, fmt.Errorf("%w (%w)", ErrBadRecord, err)
	}
	return r, nil
}

func (r Record) writeFile(home string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return homefile.Write(filepath.Join(home, File), append(data, '\n'))
}

// MoveRelay makes a sign-in for the relay at from apply to its new URL. It does nothing
// without such a sign-in.
func MoveRelay(home, from, to string) error {
	r, err := ReadRecord(home)
	switch {
	case errors.Is(err, ErrNoRecord) || errors.Is(err, ErrBadRecord):
		return nil
	case err != nil:
		return err
	case r.Resources.Relay != from:
		return nil
	}
	r.Resources.Relay = to
	return r.writeFile(home)
}

// Remove deletes the record of a sign-in. It keeps the cloud key, which identifies this
// host to its issuer.
func Remove(home string) error {
	err := os.Remove(filepath.Join(home, File))
	if errors.Is(err, os.ErrNotExist) {
		return ErrNoRecord
	}
	if err != nil {
		return err
	}
	return homefile.SyncDir(home)
}

// validate checks the fields of a record, which are untrusted because they come from the issuer.
// If the record was read from file, the error has a line number.
func (r Record) validate(file []byte) error {
	base, err := ParseBase(r.Base)
	switch {
	case err != nil || base != r.Base:
		return input.BadField(file, "base", "is not an issuer's URL")
	case !isLabel(r.HostID) || !isLabel(r.ClientID):
		return input.BadField(file, "host_id", "or client_id is missing or invalid")
	case !validEndpoint(r.TokenEndpoint, base):
		return input.BadField(file, "token_endpoint", "is not an https URL")
	case r.JWKSURI != "" && !validEndpoint(r.JWKSURI, base):
		return input.BadField(file, "jwks_uri", "is not an https URL")
	case r.Resources.API != "" && !isLabel(r.Resources.API):
		return input.BadField(file, "resources.api", "is too long or contains control characters")
	}
	if r.Resources.Relay == "" {
		return nil
	}
	if url, err := client.ParseURL(r.Resources.Relay); err != nil || url != r.Resources.Relay {
		return input.BadField(file, "resources.relay", "is not a relay's URL")
	}
	return nil
}

// isLabel reports whether s is non-empty, short and safe to print.
func isLabel(s string) bool {
	return s != "" && s == sanitise(s)
}

// ReadKey reads a home's cloud key. It returns ErrNoKey when there is none.
func ReadKey(home string) (wire.PrivateKey, error) {
	data, err := homefile.Read(filepath.Join(home, KeyFile))
	if errors.Is(err, os.ErrNotExist) {
		return wire.PrivateKey{}, ErrNoKey
	}
	if err != nil {
		return wire.PrivateKey{}, err
	}
	k, err := wire.ParseKeyFile(input.Text(data))
	if err != nil {
		return wire.PrivateKey{}, errBadKey
	}
	return k, nil
}

// loadOrCreateCloudKey returns the home's cloud key, and creates it on first use. The key
// is kept when the host key rotates. A host that has signed in and lost its key gets
// ErrNoKey, because the issuer would not know a new one.
func loadOrCreateCloudKey(home string) (wire.PrivateKey, error) {
	k, err := ReadKey(home)
	if !errors.Is(err, ErrNoKey) {
		return k, err
	}
	if _, err := os.Lstat(filepath.Join(home, File)); !errors.Is(err, os.ErrNotExist) {
		return wire.PrivateKey{}, ErrNoKey
	}
	if k, err = wire.GenerateKey(); err != nil {
		return wire.PrivateKey{}, err
	}
	err = homefile.Create(filepath.Join(home, KeyFile), wire.FormatKeyFile(k))
	if errors.Is(err, os.ErrExist) { // another process created it first
		return ReadKey(home)
	}
	if err != nil {
		return wire.PrivateKey{}, fmt.Errorf("store %s: %w", KeyFile, err)
	}
	return k, nil
}

// sanitise makes text from the issuer short and safe to print.
func sanitise(s string) string { return display.Line(display.Label(s, 200, '?')) }
