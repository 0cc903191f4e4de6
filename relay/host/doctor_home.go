package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Room on the home's device.
const (
	diskFull = 1 << 20
	diskLow  = 128 << 20
)

// writeAccess asks without opening: to close a file drops this process's locks on
// it, SQLite's among them.
func writeAccess(path string) error { return unix.Access(path, unix.W_OK) }

// checkHome reports whether there is a home to look into.
func (e *checker) checkHome() bool {
	dir := e.opts.Home
	switch err := checkHome(dir); {
	case errors.Is(err, ErrNoHome):
		e.fail("home", dir+" does not exist", "run agentmbx init, or set MBX_HOME to the folder of an existing host")
		return false
	case err != nil && isPathError(err):
		e.fail("home", oneLine(err), "run agentmbx as the user who owns the host's folder")
		return false
	case err != nil:
		e.failWithError("home", err, "set MBX_HOME to the folder of a host")
		return false
	}
	if _, err := os.Lstat(filepath.Join(dir, configFile)); errors.Is(err, os.ErrNotExist) {
		if !e.hasHostData() {
			e.fail("home", dir+" has no host", "run agentmbx init, or set MBX_HOME to the folder of an existing host")
			return false
		}
		e.fail("home", dir+" has no "+configFile, "restore it from a backup, or run agentmbx init --name with this host's name, which keeps the existing keys and mail")
		return true
	}
	if e.checkWritable("home", dir) {
		e.ok("home", dir)
	}
	return true
}

// hasHostData reports whether a home without a configuration has anything else.
func (e *checker) hasHostData() bool {
	for _, f := range []string{keysFile, dbFile} {
		if _, err := os.Lstat(filepath.Join(e.opts.Home, f)); err == nil {
			return true
		}
	}
	return false
}

func (e *checker) checkWritable(name, path string) bool {
	switch err := e.writable(path); {
	case err == nil:
		return true
	case errors.Is(err, unix.EROFS):
		e.fail(name, path+" is on a read-only file system", "remount it read-write")
	default:
		e.fail(name, fmt.Sprintf("%s is not writable by uid %d", path, os.Getuid()),
			"run agentmbx as the user who owns the host's folder, or change its owner: chown -R "+fmt.Sprint(os.Getuid())+" "+e.opts.Home)
	}
	return false
}

// isPathError tells an error of the operating system, which says nothing about what to do.
func isPathError(err error) bool {
	var p *fs.PathError
	return errors.As(err, &p)
}

func (e *checker) failWithFileError(name string, err error) {
	if isPathError(err) {
		e.fail(name, oneLine(err), "check the owner and permissions of the files in the host's folder")
		return
	}
	e.failWithError(name, err, "move the file away and restore it from a backup")
}

func (e *checker) checkConfig() {
	c, err := readConfig(e.opts.Home)
	if errors.Is(err, ErrNoHome) {
		return // checkHome said so
	}
	if err != nil {
		e.failWithFileError("config", err)
		return
	}
	e.config = c
	e.ok("config", "host "+c.Host)
}

func (e *checker) checkKeys() {
	k, err := readKeys(filepath.Join(e.opts.Home, keysFile))
	if errors.Is(err, os.ErrNotExist) {
		err = errNoKeys
	}
	if err != nil {
		e.failWithFileError("keys", err)
		return
	}
	e.keys = k
	e.ok("keys", "host key "+k.key.Public().Fingerprint())
}

func (e *checker) checkDisk() {
	free, err := e.free(e.opts.Home)
	switch {
	case err != nil:
		e.warn("disk", "cannot measure free disk space: "+oneLine(err), "check it with df")
	case free < diskFull:
		e.fail("disk", "the disk is full: nothing can be stored", "free up space on the disk that holds "+e.opts.Home)
	case free < diskLow:
		e.warn("disk", fmt.Sprintf("only %d MiB free", free>>20), "free up space on the disk that holds "+e.opts.Home)
	}
}

func (e *checker) checkLock() {
	running, err := daemonRuns(e.opts.Home)
	if err != nil {
		text, _, _ := strings.Cut(oneLine(err), ": ")
		e.fail("daemon", text, "remove "+lockFile+" while the daemon is stopped")
	}
	e.daemonRunning, e.lockUnknown = running, err != nil
}

// checkDatabase looks at host.db itself, then at what is in it.
func (e *checker) checkDatabase(ctx context.Context) {
	path := filepath.Join(e.opts.Home, dbFile)
	before := e.checks
	err := e.readDB(ctx, path, func(d *db) error {
		e.checks = before[:len(before):len(before)] // it may be called again
		if err := d.read(ctx, checkSchema); err != nil {
			return err
		}
		if err := d.check(ctx); err != nil {
			return err
		}
		if e.checkWritable("database", path) {
			e.ok("database", dbFile+" passed the integrity check")
		}
		return d.read(ctx, e.checkContents)
	})
	if err == nil {
		return
	}
	e.checks = before
	for _, known := range []error{ErrForeignDB, ErrNewerDB, ErrDamagedDB} {
		if errors.Is(err, known) {
			err = known // without what SQLite adds
		}
	}
	e.failWithFileError("database", err)
}

func checkSchema(t *tx) error {
	version, err := schemaOf(t)
	if err == nil && version == 0 {
		err = ErrDamagedDB // an empty file, in a home that has a host
	}
	return err
}

// readDB calls fn with host.db open for reading only. Where no other process
// has it open, SQLite is told that nothing changes: it then makes no files of
// its own. If something did change, fn is called again.
func (e *checker) readDB(ctx context.Context, path string, fn func(*db) error) error {
	if err := homefile.Check(path); errors.Is(err, os.ErrNotExist) {
		return ErrNoDB
	} else if err != nil {
		return err
	}
	for try := 0; ; try++ {
		quiet, before := fileStamp(path)
		err := openReading(ctx, path, quiet && try < 3, e.now, fn)
		_, after := fileStamp(path)
		if !quiet || before == after || try == 3 {
			return err
		}
	}
}

// fileStamp is how host.db looks from outside; quiet without a log beside it, which
// is there as long as a process has the database open.
func fileStamp(path string) (quiet bool, s string) {
	if _, err := os.Lstat(path + "-wal"); errors.Is(err, os.ErrNotExist) {
		quiet = true
	}
	fi, err := os.Lstat(path)
	if err != nil {
		return quiet, err.Error()
	}
	return quiet, fmt.Sprint(quiet, fi.Size(), fi.ModTime())
}

func openReading(ctx context.Context, path string, immutable bool, now time.Time, fn func(*db) error) (err error) {
	q := url.Values{"mode": {"ro"}, "_pragma": {"busy_timeout(10000)", "query_only(on)", "trusted_schema(off)", "temp_store(memory)"}}
	if immutable {
		q.Set("immutable", "1")
	}
	pool, err := sqlitefile.OpenURI(path, q)
	if err != nil {
		return err
	}
	d := &db{pool: pool, readers: sqlitefile.NewPool[*conn](1), now: func() time.Time { return now }}
	defer func() { err = errors.Join(err, d.close()) }()
	c, err := d.newConn(ctx)
	if err != nil {
		return err
	}
	d.readers.Put(c)
	return fn(d)
}
