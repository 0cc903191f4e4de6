package relay

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// keyNext is the file that holds a new key until the store is bound to it.
const keyNext = KeyFile + ".next"

// ErrKeyConflict means that the folder already contains a different relay key.
var ErrKeyConflict = errors.New("the file holds another relay key")

// ReadKey reads a key file without changing the file or its permissions.
func ReadKey(path string) (key wire.PrivateKey, err error) {
	data, err := readSmallFile(path, false)
	if err != nil {
		return key, err
	}
	if key, err = parseKey(data); err != nil {
		return key, fmt.Errorf("%s: %w: %w", path, ErrKeyFile, err)
	}
	return key, nil
}

// PutKey writes key to [KeyFile] in dir. It returns [ErrKeyConflict] if that file has a
// different key.
func PutKey(dir string, key wire.PrivateKey) error {
	path := filepath.Join(dir, KeyFile)
	err := writeKey(path, key)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	existing, err := ReadKey(path)
	if err != nil {
		return err
	}
	if existing.Public() != key.Public() {
		return fmt.Errorf("%s: %w: it is %s, not %s; move it away", path, ErrKeyConflict, existing.Public().Fingerprint(), key.Public().Fingerprint())
	}
	return nil
}

// StageKey writes key to relay.key.next in dir. The caller must hold the store's lock.
//
// The key file and the store cannot change atomically, so a key change has three steps:
// StageKey, binding the store to the new key, and [FinishRekey]. After a crash at any
// point, the key that the store is bound to is still on disk.
func StageKey(dir string, key wire.PrivateKey) error {
	path := filepath.Join(dir, keyNext)
	removePartialKeys(filepath.Join(dir, KeyFile))
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) { // left by an abandoned key change
		return err
	}
	return writeKey(path, key)
}

// KeyStaged reports whether dir has a staged key from an interrupted key change. If so,
// call [FinishRekey] before loading the key.
func KeyStaged(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, keyNext))
	return err == nil
}

// FinishRekey completes or abandons a key change. bound is the key that the store is
// bound to. The caller must hold the store's lock.
//
// If the staged key is bound, it becomes [KeyFile], the previous file is kept as
// relay.key.FINGERPRINT.old, and finished is true. Any other staged key is kept as
// relay.key.FINGERPRINT.unused, because a store that was replaced by hand may need it.
// kept is the path of the kept file, or "" if there is none.
func FinishRekey(dir string, bound wire.PublicKey) (finished bool, kept string, err error) {
	next, path := filepath.Join(dir, keyNext), filepath.Join(dir, KeyFile)
	data, err := readSmallFile(next, true)
	if errors.Is(err, fs.ErrNotExist) {
		return false, "", nil
	}
	if err != nil {
		return false, "", err
	}
	staged, err := parseKey(data)
	if err != nil {
		return false, "", fmt.Errorf("%s: %w; move it away", next, ErrKeyFile)
	}
	if staged.Public() != bound {
		if kept, err = keepAs(next, path+"."+staged.Public().Fingerprint(), "unused", data); err != nil {
			return false, "", err
		}
		if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, kept, err
		}
		return false, kept, safefile.Sync(dir)
	}
	if kept, err = KeepOldKey(dir, bound); err != nil {
		return false, "", err
	}
	if err := os.Rename(next, path); err != nil {
		return false, kept, err
	}
	return true, kept, safefile.Sync(dir)
}

// KeepOldKey saves [KeyFile] under a unique name and returns that path. It returns "" if
// the file is missing or its public key equals now, the new key. It never overwrites a
// file, which may be the only copy of a key. On file systems with hard links, KeyFile also
// stays in place.
func KeepOldKey(dir string, now wire.PublicKey) (kept string, err error) {
	path := filepath.Join(dir, KeyFile)
	data, err := readSmallFile(path, true)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	name := "unreadable"
	if err == nil {
		if old, err := parseKey(data); err == nil {
			if old.Public() == now {
				return "", nil
			}
			name = old.Public().Fingerprint()
		}
	} else if !errors.Is(err, ErrKeyFile) {
		return "", err
	}
	return keepAs(path, path+"."+name, "old", data)
}

// keepAs links the file at path, which contains data, as name.suffix or, if that is taken,
// name.N.suffix. It reuses an existing file with the same content. On a file system without
// hard links, path is moved instead.
func keepAs(path, name, suffix string, data []byte) (kept string, err error) {
	dir := filepath.Dir(path)
	for n := 1; ; n++ {
		kept = fmt.Sprintf("%s.%s", name, suffix)
		if n > 1 {
			kept = fmt.Sprintf("%s.%d.%s", name, n, suffix)
		}
		err := safefile.Link(path, kept)
		if errors.Is(err, fs.ErrExist) {
			if existing, err := readSmallFile(kept, true); err == nil && bytes.Equal(existing, data) {
				return kept, safefile.Sync(dir)
			}
			continue
		}
		if err != nil {
			return "", err
		}
		return kept, safefile.Sync(dir)
	}
}

// DropKey removes [KeyFile] from dir. Call it after [KeepOldKey] when the new key is
// not stored in a file.
func DropKey(dir string) error {
	if err := os.Remove(filepath.Join(dir, KeyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return safefile.Sync(dir)
}
