package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/internal/sandbox"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Thresholds for the free space on the home's disk, in bytes.
const (
	diskFull = 1 << 20
	diskLow  = 128 << 20
)

// writeAccess checks write permission without opening the file, because closing a file
// drops all of this process's locks on it, including SQLite's.
func writeAccess(path string) error { return unix.Access(path, unix.W_OK) }

// checkHome checks the home's folder and reports whether the other checks can run.
func (c *checker) checkHome() bool {
	dir := c.opts.Home
	switch err := hostdir.Check(dir); {
	case errors.Is(err, hostdir.ErrNoHome):
		c.fail("home", dir+" does not exist", "run agentmbx join LINK or agentmbx init, or set MBX_HOME to the folder of an existing host")
		return false
	case err != nil && isPathError(err):
		c.fail("home", oneLine(err), sandbox.Advice+"; otherwise run agentmbx as the user who owns the host's folder")
		return false
	case err != nil:
		c.failWithError("home", err, "set MBX_HOME to the folder of a host")
		return false
	}
	if _, err := os.Lstat(filepath.Join(dir, hostdir.ConfigFile)); errors.Is(err, os.ErrNotExist) {
		if !c.hasHostData() {
			c.fail("home", dir+" has no host", "run agentmbx join LINK or agentmbx init, or set MBX_HOME to the folder of an existing host")
			return false
		}
		c.fail("home", dir+" has no "+hostdir.ConfigFile, "restore it from a backup, or run agentmbx init --name NAME with this host's name, which keeps the existing keys and mail")
		return true
	}
	if c.checkWritable("home", dir) {
		c.ok("home", dir)
	}
	return true
}

func (c *checker) hasHostData() bool {
	for _, f := range []string{hostdir.KeysFile, hostdb.FileName} {
		if _, err := os.Lstat(filepath.Join(c.opts.Home, f)); err == nil {
			return true
		}
	}
	return false
}

func (c *checker) checkWritable(name, path string) bool {
	switch err := c.opts.Writable(path); {
	case err == nil, errors.Is(err, os.ErrNotExist):
		return true
	case errors.Is(err, unix.EROFS):
		c.fail(name, path+" is on a read-only file system", sandbox.Advice+"; otherwise remount it read-write")
	default:
		c.fail(name, fmt.Sprintf("%s is not writable by uid %d", path, os.Getuid()),
			sandbox.Advice+"; otherwise run agentmbx as the user who owns the host's folder, or change its owner: chown -R "+fmt.Sprint(os.Getuid())+" "+c.opts.Home)
	}
	return false
}

// isPathError reports whether err comes from the file system, in which case it includes no advice.
func isPathError(err error) bool { return errkind.HasType[*fs.PathError](err) }

func (c *checker) failWithFileError(name string, err error) {
	if isPathError(err) {
		c.fail(name, oneLine(err), sandbox.Advice+"; otherwise check the owner and permissions of the files in the host's folder")
		return
	}
	c.failWithError(name, err, "move the file away and restore it from a backup")
}

func (c *checker) checkConfig() {
	config, err := hostdir.ReadConfig(c.opts.Home)
	if errors.Is(err, hostdir.ErrNoHome) {
		return // checkHome has reported this
	}
	if err != nil {
		c.failWithFileError("config", err)
		return
	}
	c.config = config
	c.ok("config", "host "+config.Host)
}

func (c *checker) checkKeys() {
	k, err := hostdir.ReadKeys(filepath.Join(c.opts.Home, hostdir.KeysFile))
	if errors.Is(err, os.ErrNotExist) {
		err = hostdir.ErrNoKeys
	}
	if err != nil {
		c.failWithFileError("keys", err)
		return
	}
	c.keys = k
	c.ok("keys", "host key "+k.Key.Public().Fingerprint())
}

func (c *checker) checkDisk() {
	if problem, fix := safefile.ShareWarning(c.opts.Home, "MBX_HOME"); problem != "" {
		c.warn("share", problem, fix)
	}
	free, err := c.opts.FreeBytes(c.opts.Home)
	switch {
	case err != nil:
		c.warn("disk", "cannot measure free disk space: "+oneLine(err), "check it with df")
	case free < diskFull:
		c.fail("disk", "the disk is full: nothing can be stored", hostdb.SpaceAdvice(c.opts.Home))
	case free < diskLow:
		c.warn("disk", fmt.Sprintf("only %d MiB free", free>>20), hostdb.SpaceAdvice(c.opts.Home))
	}
}

func (c *checker) checkDatabase(ctx context.Context) {
	before := c.checks
	err := hostdb.Inspect(ctx, c.opts.Home, c.now, func(d *hostdb.DB, version int) error {
		c.schemaVersion = version
		c.checks = before[:len(before):len(before)] // Inspect may call this function again
		if err := d.Check(ctx); err != nil {
			return err
		}
		if c.checkDatabaseAccess() {
			c.ok("database", hostdb.FileName+" passed the integrity check")
		}
		return d.Read(ctx, func(t *hostdb.Tx) error { return c.checkContents(ctx, t) })
	})
	if err == nil {
		return
	}
	c.checks = before
	if hostdb.IsAccessError(err) && !c.checkDatabaseAccess() {
		return
	}
	for _, known := range []error{hostdb.ErrForeignDB, hostdb.ErrNewerDB, hostdb.ErrDamagedDB} {
		if errors.Is(err, known) {
			err = known // drop SQLite's details
		}
	}
	c.failWithFileError("database", err)
}

// openError is an error from opening a home, with the text of the check that explains it.
type openError struct {
	check Check
	err   error
}

func (e *openError) Error() string { return e.check.Text + ": " + e.check.Fix }
func (e *openError) Unwrap() error { return e.err }

// ExplainOpenError gives err the cause and fix that Run reports, if err is only a symptom: a
// failure of the file system or of SQLite, or a missing host in a folder that has a host's data.
func ExplainOpenError(o Options, err error) error {
	c := newChecker(o)
	lostConfig := errors.Is(err, hostdir.ErrNoHome) && c.hasHostData()
	if !lostConfig && !isPathError(err) && !hostdb.IsAccessError(err) {
		return err
	}
	if c.checkHome() {
		c.checkConfig()
		c.checkKeys()
		c.checkDisk()
		c.checkDatabaseAccess()
	}
	for _, check := range c.checks {
		if check.Level == LevelFail {
			return &openError{check, err}
		}
	}
	return err
}

// checkDatabaseAccess reports whether those of SQLite's files that exist are writable.
func (c *checker) checkDatabaseAccess() bool {
	for _, suffix := range []string{"", "-wal", "-shm"} {
		path := filepath.Join(c.opts.Home, hostdb.FileName+suffix)
		if !c.checkWritable("database", path) {
			return false
		}
	}
	return true
}
