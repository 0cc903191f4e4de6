package sqlite

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/claim"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of files in a store folder.
const (
	FileName    = "relay.db"
	reserveName = "reserve"
)

// Options configure Open. The zero value of each field is usable.
type Options struct {
	Dir string
	// Key is the relay's public key. A new store is bound to it, and a store with another
	// key is refused. The zero key opens an existing store with any key, and never creates
	// one.
	Key wire.PublicKey
	// LockWait is how long to wait for the store's lock. If it is held, Waiting is called
	// once with its holder.
	LockWait time.Duration
	Waiting  func(Holder)
	// Lock is the store's lock, if the caller already holds it. Open takes ownership of it,
	// even if Open fails.
	Lock *Lock

	// Migrating is called before an older schema is migrated.
	Migrating func(from, to int)
	// Upgrade configures the copy that is saved before a migration.
	Upgrade UpgradeOptions

	// Committed is called by the writer after each group, before the group's Update calls
	// return. It must not block.
	Committed func(Commit)

	Log *slog.Logger
	Now func() time.Time
	// SeqNow returns the floor for new sequence numbers, in milliseconds. If nil, Now is used.
	SeqNow func() int64
	// Free returns the disk's free and total bytes. If nil, the file system is queried.
	Free func(dir string) (free, size int64, err error)

	fault func(query string, done bool) error // for tests: fails a statement
}

// Store is the SQLite backend of store.Store.
type Store struct {
	dir, path string
	file      os.FileInfo // identifies the database file that was opened
	guard     *walvfs.Guard
	lock      *Lock
	log       *slog.Logger
	space     *diskSpace
	writer    *writer
	damage    atomic.Pointer[error]
	live      *safefile.LiveDatabase

	hostVersion tables.HostVersion

	calls      chan *call
	closing    chan struct{}
	closed     atomic.Bool
	callers    atomic.Int64  // goroutines in submitCall
	submitted  atomic.Int64  // calls since Open
	writerDone chan struct{} // closed when the writer exits

	readers     *sqlitefile.Pool[*viewer]
	openReaders int // open readers, busy or idle
}

var _ store.Store = (*Store)(nil)

const readerConns = 4

// Open opens the store in o.Dir, creating it if necessary. It holds the store's lock until Close.
// If it refuses the store for a reason that [Inspect] finds, it leaves the folder as it was.
func Open(ctx context.Context, o Options) (_ *Store, err error) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.SeqNow == nil {
		o.SeqNow = func() int64 { return o.Now().UnixMilli() }
	}
	l := o.Lock
	defer func() {
		if err != nil && l != nil {
			err = errors.Join(err, l.Release())
		}
	}()
	if err := prepareDir(o.Dir, o.Key != wire.PublicKey{}); err != nil {
		return nil, err
	}
	if l == nil {
		if l, err = AcquireLock(ctx, o.Dir, o.LockWait, o.Waiting); err != nil {
			return nil, err
		}
	}
	if _, err := Inspect(o.Dir, o.Key); err != nil {
		refused := l
		l = nil
		return nil, errors.Join(err, refused.Undo())
	}
	if err := restrictDir(o.Dir); err != nil {
		return nil, err
	}
	s := &Store{
		dir: o.Dir, path: filepath.Join(o.Dir, FileName), lock: l, log: o.Log,
		space: newDiskSpace(o.Dir, o.Free, o.Log),
		calls: make(chan *call), closing: make(chan struct{}), writerDone: make(chan struct{}),
		readers: sqlitefile.NewPool[*viewer](readerConns),
	}
	s.writer = &writer{store: s, path: s.path, space: s.space, seqNow: o.SeqNow, fault: o.fault, committed: o.Committed,
		groupTime: groupTime, callTimer: time.NewTimer(time.Hour)}
	l = nil // s owns the lock now
	defer func() {
		if err != nil {
			err = errors.Join(err, s.closeAll())
		}
	}()
	if err := s.openDatabase(ctx, o); err != nil {
		return nil, err
	}
	if err := s.recheckDamage(ctx); err != nil {
		return nil, err
	}
	if err := s.guard.Err(); err != nil { // from a step whose error is only logged
		return nil, err
	}
	go s.writer.writeLoop()
	return s, nil
}

func (s *Store) openDatabase(ctx context.Context, o Options) (err error) {
	s.space.beforeOpen()
	if err := CheckInterruptedImport(s.dir); err != nil {
		return err
	}
	if err := removeImportFiles(s.dir); err != nil { // the files only waste disk space
		s.log.Warn("cannot remove the files of an interrupted import; they only use disk space", "err", err)
	}
	if err := s.createFile(o); err != nil {
		return err
	}
	if err := dbfile.CheckHeader(s.path); err != nil {
		return err
	}
	if s.guard, err = walvfs.Watch(s.path); err != nil {
		return err
	}
	s.guard.Require(s.lock.claim) // the guard ends with the store
	if s.writer.conn, err = openWriter(s.path, s.space.walPages()); err != nil {
		return err
	}
	if s.file, err = os.Stat(s.path); err != nil {
		return err
	}
	if err := checkVersion(s.writer.conn); err != nil {
		return err
	}
	if err := s.saveBeforeUpgrade(ctx, o); err != nil {
		return err
	}
	if s.live, err = safefile.MarkLive(s.path, s.lock.path); err != nil { // not earlier: an upgrade reads the closed file
		return err
	}
	if err := dbfile.Migrate(s.writer.conn, dbfile.MigrateOptions{Key: o.Key, Now: o.Now, Migrating: o.Migrating}); err != nil {
		return dbfile.TranslateError(err, s.path)
	}
	if err := dbfile.ClearChecksum(s.writer.conn); err != nil { // for example on a full disk
		s.writer.conn.Failed = nil
		s.log.Warn("cannot clear the backup checksum from the restored store; later backups are not affected", "err", err)
	}
	if s.space.pageSize, err = dbfile.ReadPragma((tables.Reader{Conn: s.writer.conn}), "page_size"); err != nil {
		return dbfile.TranslateError(err, s.path)
	}
	s.writer.setConn(s.writer.conn)
	if s.writer.checkpointer.conn, err = dbfile.Open(s.path, "rw", []string{"synchronous(full)", "busy_timeout(5000)", "trusted_schema(off)", "cache_size(16)"}); err != nil {
		return err
	}
	for range readerConns {
		r, err := dbfile.Open(s.path, "ro", dbfile.ReaderPragmas())
		if err != nil {
			return err
		}
		r.OnError = s.recordDamage
		s.readers.Put(newViewer(r))
		s.openReaders++
	}
	s.writer.measureFiles()
	s.space.afterOpen()
	// A new process cannot see that the WAL was already checkpointed, and would append to
	// it. On a nearly full disk, repeated commands would use up the space that acks need.
	s.writer.checkpointWhenLow()
	return nil
}

// Files returns the files that a process must be able to write, if they exist, to open the
// store in dir.
func Files(dir string) []string {
	path := filepath.Join(dir, FileName)
	return []string{filepath.Join(dir, lockName), path, path + "-wal", path + "-shm"}
}

// Exists reports whether dir has a store. A first start that was interrupted leaves none:
// its file is empty, or is one page, possibly torn, beside the journal that undoes it.
func Exists(dir string) (bool, error) {
	path := filepath.Join(dir, FileName)
	st, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if st.Size() <= dbfile.PageSize && dbfile.Size(path+"-journal") > 0 && dbfile.Size(path+"-wal") == 0 {
		return false, nil
	}
	return st.Size() > 0, nil
}

func noStoreError(dir string) error {
	return fmt.Errorf("%s: %w; set one up with: agentmbx relay init --store-dir %s", dir, store.ErrNoStore, input.ShellQuote(dir))
}

// createFile creates a new store's file with mode 0600, so that SQLite never creates one
// that others can read (-wal and -shm inherit the mode). It also applies the settings that
// must precede the first page write.
func (s *Store) createFile(o Options) error {
	exists, err := Exists(s.dir)
	if err != nil {
		return err
	}
	if exists {
		for _, suffix := range []string{"", "-wal", "-shm"} { // they may have been copied here by hand
			_ = os.Chmod(s.path+suffix, 0o600) // opening another user's file reports the error
		}
		return nil
	}
	if o.Key.IsZero() {
		return noStoreError(s.dir)
	}
	f, err := safefile.OpenOwned(s.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	return dbfile.With(s.path, nil, func(c *tables.Conn) error { return c.Drain(dbfile.NewStorePragmas...) })
}

// isForeignEntry reports whether e is not a file that a relay creates before its store.
func isForeignEntry(e os.DirEntry) bool {
	return !slices.Contains([]string{"relay.key", "relay.lock", "relay.starts", claim.FolderName(FileName), "agentmbx.yaml", "lost+found"}, e.Name())
}

// prepareDir creates the store folder.
func prepareDir(dir string, create bool) error {
	hasStore, err := Exists(dir)
	if err == nil && !hasStore && !create {
		return noStoreError(dir) // before creating anything, such as a lock file
	}
	st, err := os.Stat(dir)
	if errors.Is(err, os.ErrNotExist) {
		return MakeFolder(dir)
	}
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%s is not a folder", dir)
	}
	return nil
}

// restrictDir gives the store folder mode 0700, but only if it holds a store or has no unrelated files.
func restrictDir(dir string) error {
	st, err := os.Stat(dir)
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	hasStore, _ := Exists(dir) // createFile reports the error
	isStoreFolder := hasStore || !slices.ContainsFunc(entries, isForeignEntry)
	if isStoreFolder && st.Mode().Perm()&0o077 != 0 {
		_ = os.Chmod(dir, 0o700) // fails on another user's folder; the files are still 0600
	}
	return nil
}

// Size returns the store's disk usage and the free space.
func (s *Store) Size(context.Context) (z store.Size, err error) {
	// os.Stat opens nothing, so it cannot disturb SQLite's locks.
	for path, n := range map[string]*int64{s.path: &z.Data, s.path + "-wal": &z.Log} {
		st, err := os.Stat(path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return z, err
		}
		if err == nil {
			*n = st.Size()
		}
	}
	z.Free, z.Disk, err = s.space.measure(s.dir)
	z.Low, z.Reusable = s.space.low.Load(), s.space.reusable.Load()
	if s.fileReplaced() {
		err = store.ErrGone
	}
	return z, err
}

// fileReplaced reports whether the database file was deleted or replaced since it was opened.
func (s *Store) fileReplaced() bool {
	now, err := os.Stat(s.path)
	return err != nil || !os.SameFile(now, s.file)
}

// Dir returns the store's folder.
func (s *Store) Dir() string { return s.dir }

// WaitForFailure returns an error as soon as the disk fails a sync or another machine takes
// the store over, or nil when ctx ends. The store refuses every write from then on. Close it:
// the next Open recovers it.
func (s *Store) WaitForFailure(ctx context.Context) error { return s.guard.Wait(ctx) }

// Close finishes the running calls, closes the database and releases the lock. It returns
// an error if any sync failed while the store was open.
func (s *Store) Close() error {
	if s.closed.Swap(true) {
		return store.ErrClosed
	}
	close(s.closing)
	<-s.writerDone
	return s.closeAll()
}

// closeAll closes the readers first, so that the writer is the last connection and
// checkpoints the WAL. On a nearly full disk, that would use up the space that the next
// start needs. The writer then closes first, and the WAL remains because readers cannot
// checkpoint.
func (s *Store) closeAll() error {
	errs := []error{s.writer.checkpointer.close()}
	if s.writer.conn != nil && !s.space.hasFreeSpace() {
		errs = append(errs, s.writer.conn.Close())
		s.writer.conn = nil
	}
	for ; s.openReaders > 0; s.openReaders-- {
		<-s.readers.Ready() // waits for a View that is still running
		errs = append(errs, s.readers.Take().close())
	}
	if s.writer.conn != nil {
		errs = append(errs, s.writer.conn.Close())
		s.writer.conn = nil
	}
	s.live.Unmark()
	if s.guard != nil {
		errs = append(errs, s.guard.Release())
	}
	return errors.Join(append(errs, s.lock.Release())...)
}

// minVersion is the oldest SQLite that this store was tested with. Older versions have a
// bug in resetting the WAL that loses commits.
const minVersion = "3.51.3"

func checkVersion(c *tables.Conn) error {
	var have string
	if _, err := c.One(func(r tables.Row) { have = r.Text(0) }, "SELECT sqlite_version()"); err != nil {
		return err
	}
	if !versionAtLeast(have, minVersion) {
		return fmt.Errorf("this binary includes SQLite %s, but the store requires %s or newer", have, minVersion)
	}
	return nil
}

func versionAtLeast(have, want string) bool {
	var h, w [3]int
	_, errH := fmt.Sscanf(have, "%d.%d.%d", &h[0], &h[1], &h[2])
	_, errW := fmt.Sscanf(want, "%d.%d.%d", &w[0], &w[1], &w[2])
	return errH == nil && errW == nil && slices.Compare(h[:], w[:]) >= 0
}

// HostVersion implements [store.Versions].
func (s *Store) HostVersion() (version uint64, stable bool) {
	version, stable = s.hostVersion.Get()
	return version, stable && !s.closed.Load()
}

// VersionOfHost is like [Store.HostVersion] for what is stored about one key, including its sender list
// and the epoch. It ignores most changes to other hosts.
func (s *Store) VersionOfHost(key wire.PublicKey) (version uint64, stable bool) {
	version, stable = s.hostVersion.OfHost(key)
	return version, stable && !s.closed.Load()
}

// VersionOfQueue is like [Store.VersionOfHost], and also changes when the key's queue gets an item.
func (s *Store) VersionOfQueue(key wire.PublicKey) (version uint64, stable bool) {
	version, stable = s.hostVersion.OfQueue(key)
	return version, stable && !s.closed.Load()
}

// PeersDigest returns a value that changes when a key in a host's sender list is rotated, revoked or marked as stolen.
func (s *Store) PeersDigest(ctx context.Context, host wire.PublicKey) (digest string, err error) {
	err = s.View(ctx, func(r store.Reader) (err error) {
		digest, err = r.(tables.Reader).PeersDigest(host)
		return err
	})
	return digest, err
}
