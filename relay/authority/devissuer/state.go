package devissuer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The files of an issuer's folder.
const (
	stateFile    = "issuer.json"
	lockFile     = "issuer.lock"
	endpointFile = "admin.json" // the running issuer's adminEndpoint
)

const (
	stateVersion = 1
	maxStateFile = 32 << 20
)

// state is the issuer's persistent data.
type state struct {
	V        int       `json:"v"`
	Base     string    `json:"base"`
	Keys     []keyRow  `json:"keys"` // the first one signs
	Hosts    []Host    `json:"hosts"`
	Sessions []session `json:"sessions"`
	Denials  []denial  `json:"denials"`
}

// Host is a host's credential: a cloud key that a host key certified for an
// account.
type Host struct {
	HostID     string    `json:"host_id"` // the same for all credentials of a host key in one account
	ClientID   string    `json:"client_id"`
	Name       string    `json:"host_name"`
	HostPub    string    `json:"host_pub"`
	HostFP     string    `json:"host_fp"`
	CloudPub   string    `json:"cloud_pub"`
	Account    string    `json:"account"`
	Org        string    `json:"org"`
	EnrolledAt time.Time `json:"enrolled_at"`
	RevokedAt  time.Time `json:"revoked_at,omitzero"`
	Reason     string    `json:"reason,omitempty"` // the reason for the revocation
}

func (h Host) isRevoked() bool { return !h.RevokedAt.IsZero() }

func (s state) clone() state {
	s.Keys = slices.Clone(s.Keys)
	s.Hosts = slices.Clone(s.Hosts)
	s.Sessions = slices.Clone(s.Sessions)
	s.Denials = slices.Clone(s.Denials)
	return s
}

// updateState applies f to a copy of the state and stores it. On error, the state is
// unchanged. The caller holds mu.
func (i *Issuer) updateState(f func(*state) error) error {
	next := i.state.clone()
	if err := f(&next); err != nil {
		return err
	}
	now := i.options.Now()
	next.Sessions = slices.DeleteFunc(next.Sessions, func(s session) bool { return !s.Ends.After(now) })
	next.Denials = slices.DeleteFunc(next.Denials, func(d denial) bool { return d.Until <= now.Unix() })
	doc, err := json.MarshalIndent(next, "", " ")
	if err != nil {
		return err
	}
	if err := safefile.Write(filepath.Join(i.options.Dir, stateFile), append(doc, '\n'), true); err != nil {
		return fmt.Errorf("store the issuer's state: %w", err)
	}
	i.state = next
	return nil
}

// loadState reads the state file, or creates it with a new key.
func (i *Issuer) loadState() error {
	path := filepath.Join(i.options.Dir, stateFile)
	doc, err := readPrivate(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return i.updateState(func(s *state) error {
			s.V, s.Base = stateVersion, i.options.Base
			return i.addKey(s)
		})
	case err != nil:
		return err
	}
	// Never replace a damaged file, because new keys would make every relay refuse every host.
	if err := wire.Decode(doc, &i.state); err != nil || i.state.V != stateVersion || len(i.state.Keys) == 0 {
		return fmt.Errorf("%s is damaged or was written by another version: restore it from a backup", path)
	}
	if i.keys, err = readKeys(i.state.Keys); err != nil {
		return fmt.Errorf("%s: %w: restore it from a backup", path, err)
	}
	if before := i.state.Base; before != i.options.Base {
		i.options.Log.Warn("the issuer's URL has changed: update MBX_RELAY_ISSUER on relays, and sign hosts in again", "before", before, "now", i.options.Base)
		return i.updateState(func(s *state) error { s.Base = i.options.Base; return nil })
	}
	return nil
}

// lockFolder creates the folder and takes a file lock, which is released if the process dies.
func lockFolder(dir string) (*flock.Flock, error) {
	if dir == "" {
		return nil, errors.New("the issuer's folder is not set: pass --dir")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := safefile.SyncParents(dir); err != nil {
		return nil, err
	}
	l := flock.New(filepath.Join(dir, lockFile), flock.SetPermissions(0o600))
	ok, err := safefile.TryLockBriefly(l) // a previous issuer may be exiting
	if err != nil {
		return nil, fmt.Errorf("lock the issuer's folder: %w", err)
	}
	if !ok {
		return nil, ErrInUse
	}
	return l, nil
}

// readPrivate reads a file, and rejects it if other users can read it.
func readPrivate(path string) ([]byte, error) {
	fi, err := os.Lstat(path)
	if err == nil {
		err = safefile.Check(fi, path, path)
	}
	if err != nil {
		return nil, err
	}
	return safefile.Read(path, maxStateFile)
}
