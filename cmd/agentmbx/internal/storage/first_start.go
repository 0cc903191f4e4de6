package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// firstStartFile lets a relay with MBX_REQUIRE_STORE create its store. It is in the store's folder,
// so it is missing whenever that folder's disk is.
const firstStartFile = ".first-start"

// AllowFirstStart lets one start create a store in dir.
func AllowFirstStart(dir string) error {
	if err := sqlite.MakeFolder(dir); err != nil {
		return err
	}
	const text = "This file lets one start of the relay create its store. That start removes it.\n"
	if err := config.WriteInitFile(filepath.Join(dir, firstStartFile), []byte(text), true); err != nil {
		return fmt.Errorf("allow the first start in %s: %w", dir, err)
	}
	return nil
}

// endFirstStart undoes AllowFirstStart. Every start calls it once dir has a store, in case the
// first one was killed.
func endFirstStart(dir string) error {
	err := os.Remove(filepath.Join(dir, firstStartFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return safefile.Sync(dir)
}

// checkNewStore refuses to create a store that may replace a missing one, or whose settings may
// not be what the operator meant.
func checkNewStore(s config.Settings) error {
	return cmp.Or(s.CheckSpelling(), checkStoreExpected(s), s.CheckAuthorityChosen())
}

// checkStoreExpected refuses to create a store in a folder that should already have one.
func checkStoreExpected(s config.Settings) error {
	if !s.RequireStore || s.Platform.Init || Locate(s).Shared() {
		return nil
	}
	_, err := os.Lstat(filepath.Join(s.StoreDir, firstStartFile))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	next := "mount its disk or restore a backup"
	if s.Key == "" && !s.Accounts.IsChosen {
		next = "for a new relay, run " + s.CreateCommand() + "; otherwise " + next
	}
	return errkind.Refused(fmt.Errorf("there is no store in %s, and an empty relay would admit revoked hosts again: %s, or set MBX_RELAY_INIT=true for one start, to start empty, %s",
		s.StoreDir, next, emptyStartWarning))
}
