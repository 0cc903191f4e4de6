package rekey

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// The folder of a replacement, and its files.
const (
	folderName   = "new-keys"
	relayKeyFile = relay.KeyFile
	identityFile = "backup.key"
	journalFile  = "unfinished.json"
)

const maxFile = 1 << 20

// journal describes a replacement that has begun. It does not record the steps, because each is
// safe to repeat.
type journal struct {
	RelayID string    `json:"relay_id"` // see Platform.describe
	Began   time.Time `json:"began"`
	From    string    `json:"from"`         // the relay key's fingerprint
	To      string    `json:"to,omitempty"` // "" if the relay key stays

	FormerRecipients []string `json:"former_recipients,omitempty"`
	Recipient        string   `json:"recipient,omitempty"` // "" if the backup key stays
	HasIdentity      bool     `json:"has_identity"`        // otherwise the relay must not get one
}

// keyFolder holds the new keys and the journal. It appears complete or not at all.
type keyFolder struct {
	path string
	lock *flock.Flock
}

// lockFolder returns the folder in parent, which need not exist, and excludes other replacements.
func lockFolder(parent string) (keyFolder, error) {
	f := keyFolder{path: filepath.Join(parent, folderName), lock: flock.New(parent, flock.SetFlag(os.O_RDONLY))}
	locked, err := f.lock.TryLock()
	if err != nil {
		return f, fmt.Errorf("lock %s: %w", parent, err)
	}
	if !locked {
		return f, errkind.Refused(errors.New("another replacement of keys is running: wait for it to end"))
	}
	return f, nil
}

func (f keyFolder) file(name string) string { return filepath.Join(f.path, name) }

// partial is the folder while it is being written or removed. Nothing depends on its keys.
func (f keyFolder) partial() string { return f.path + ".partial" }

// readJournal returns nil if no replacement is unfinished. It refuses a folder with other files,
// which may be the only copy of a key.
func (f keyFolder) readJournal() (*journal, error) {
	file, err := safefile.Read(f.file(journalFile), maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, f.checkEmpty()
	}
	if err != nil {
		return nil, err
	}
	j := &journal{}
	if err := json.Unmarshal(file, j); err != nil {
		return nil, fmt.Errorf("read %s: %w; to start again, save the keys beside it, and delete the folder", f.file(journalFile), err)
	}
	return j, nil
}

func (f keyFolder) checkEmpty() error {
	files, err := os.ReadDir(f.path)
	if len(files) > 0 {
		return errkind.Refused(fmt.Errorf("the last replacement has finished, and its keys are still in %s: to replace them again, first save them and delete that folder", f.path))
	}
	return ignoreMissing(err)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// create saves the journal and the keys, which are given by file name.
func (f keyFolder) create(j journal, keys map[string]string) error {
	encoded, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(f.partial()), ignoreMissing(os.Remove(f.path))); err != nil {
		return err
	}
	if err := os.Mkdir(f.partial(), 0o700); err != nil {
		return err
	}
	write := func(name, text string) error {
		return safefile.Write(filepath.Join(f.partial(), name), []byte(text+"\n"), false)
	}
	for name, key := range keys {
		if err := write(name, key); err != nil {
			return err
		}
	}
	if err := write(journalFile, string(encoded)); err != nil {
		return err
	}
	return os.Rename(f.partial(), f.path)
}

// sync makes the folder durable. A run that was interrupted may only have created it.
func (f keyFolder) sync() error { return safefile.Sync(filepath.Dir(f.path)) }

// listKeys returns the paths of the key files.
func (f keyFolder) listKeys() (paths []string, err error) {
	files, err := os.ReadDir(f.path)
	for _, file := range files {
		if file.Name() != journalFile {
			paths = append(paths, f.file(file.Name()))
		}
	}
	return paths, err
}

// finish ends the replacement, and leaves the keys.
func (f keyFolder) finish() error {
	if err := os.Remove(f.file(journalFile)); err != nil {
		return err
	}
	return safefile.Sync(f.path)
}

// remove ends the replacement, and removes the keys.
func (f keyFolder) remove() error {
	if err := os.RemoveAll(f.partial()); err != nil {
		return err
	}
	if err := os.Rename(f.path, f.partial()); err != nil {
		return err
	}
	// Without the first sync, a power cut could leave the journal without its keys.
	if err := f.sync(); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(f.partial()), f.sync())
}

// oldKeyFile names the copy of a former relay key, as the relay does in its own folder.
func oldKeyFile(fingerprint string) string { return relayKeyFile + "." + fingerprint + ".old" }
