package sqlite

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// UpgradeCopyPrefix begins the path, within a store's folder, of each copy that [Open]
// saves before it migrates an older schema. Nothing prunes these copies.
const UpgradeCopyPrefix = "rollback/before-upgrade-"

const upgradeIdentityPrefix = "rollback/identity-"

// UpgradeOptions configures the copy that [Open] saves before it migrates an older schema.
type UpgradeOptions struct {
	// Recipients encrypt the copy. Without them, the copy of a store that requires encrypted
	// backups is encrypted to a new identity, saved beside it, unless AllowUnencrypted is set.
	Recipients       []age.Recipient
	AllowUnencrypted bool
	// RequireEncryption treats any store as one that requires encrypted backups.
	RequireEncryption bool
	// Verify checks the file that is to be copied. If nil, [File.Check] does.
	Verify func(ctx context.Context, path string) error
	// Log reports the copy. If nil, standard error is used.
	Log *slog.Logger
}

// saveBeforeUpgrade copies a store that is about to be migrated, and reopens the writer.
// The migration is one transaction, so a store with an older schema is never half
// migrated, and an attempt that follows a crash may replace the earlier copy.
func (s *Store) saveBeforeUpgrade(ctx context.Context, o Options) error {
	in, err := dbfile.CheckStore(s.writer.conn, o.Key)
	if err != nil || in.Schema == 0 || in.Schema == len(dbfile.Migrations) {
		return dbfile.TranslateError(err, s.path)
	}
	// A rollback gives the store a new epoch, so the next upgrade keeps this copy too.
	name := fmt.Sprintf("schema%d-%08x", in.Schema, crc32.ChecksumIEEE([]byte(in.Epoch)))
	base, identityPath := filepath.Join(s.dir, UpgradeCopyPrefix+name+".db"), filepath.Join(s.dir, upgradeIdentityPrefix+name+".txt")
	identity, err := s.identityForCopy(in.Schema, o.Upgrade)
	if err != nil {
		return dbfile.TranslateError(err, s.path)
	}
	path, err := s.saveCopy(ctx, base, identityPath, identity, in.Schema, o.Upgrade)
	if err != nil {
		return fmt.Errorf("the store was not migrated from schema %d, because no copy could be saved first: %w; until then, run the previous release", in.Schema, err)
	}
	migration.Log(o.Upgrade.Log).Warn("saved a verified copy of the store before migrating it; to roll back, move relay.db* away and run the previous release's agentmbx relay restore FILE on the copy (see docs/deploy/upgrade.md)",
		"copy", path, "encrypted", path != base, "from_schema", in.Schema, "to_schema", len(dbfile.Migrations))
	if identity != nil {
		migration.Log(o.Upgrade.Log).Warn("this store requires encrypted backups and MBX_BACKUP_AGE_RECIPIENT is not set, so the copy has its own age identity; move that off the volume, and pass it to restore with --identity",
			"identity", identityPath)
	}
	s.writer.conn, err = openWriter(s.path, s.space.walPages())
	return err
}

// identityForCopy returns a new identity if the copy must be encrypted and there is no
// recipient. Refusing instead would stop a relay that has only lost a setting.
func (s *Store) identityForCopy(schema int, o UpgradeOptions) (*age.X25519Identity, error) {
	switch {
	case len(o.Recipients) > 0 || o.AllowUnencrypted:
		return nil, nil
	case o.RequireEncryption:
	case schema < 2:
		return nil, nil
	default:
		if _, err := (tables.Reader{Conn: s.writer.conn}).State(state.BackupsEncrypted); errors.Is(err, store.ErrNotFound) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	//lint:ignore SA1019 age before 1.3, which Debian 12 has, opens only classic keys
	return age.GenerateX25519Identity()
}

// saveCopy closes the writer and copies the store to base, or to base.age, which it returns.
// If identity is not nil, it is saved at identityPath first and encrypts the copy.
func (s *Store) saveCopy(ctx context.Context, base, identityPath string, identity *age.X25519Identity, schema int, o UpgradeOptions) (path string, err error) {
	if identity != nil {
		o.Recipients = []age.Recipient{identity.Recipient()}
	}
	path = base
	if len(o.Recipients) > 0 {
		path += ".age"
	}
	partial := filepath.Join(s.dir, UpgradeCopyPrefix+"copy.partial")
	leftovers := []string{partial, base, base + ".age", identityPath}
	spaceErr := s.checkUpgradeSpace(schema, leftovers)
	clearErr := dbfile.ClearChecksum(s.writer.conn)
	if err := cmp.Or(spaceErr, clearErr); err != nil {
		return "", dbfile.TranslateError(err, s.path)
	}
	// Reading the file directly would drop the locks of a connection that has it open.
	err = s.writer.conn.Close()
	s.writer.conn = nil
	if err != nil {
		return "", err
	}
	if err := Checkpoint(s.path); err != nil {
		return "", err
	}
	if o.Verify == nil {
		o.Verify = checkFile
	}
	if err := o.Verify(ctx, s.path); err != nil {
		return "", err
	}
	if err := s.dropStatistics(ctx, o); err != nil {
		return "", err
	}
	if err := MakeFolder(filepath.Dir(path)); err != nil {
		return "", err
	}
	for _, name := range leftovers {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	defer os.Remove(partial)
	if identity != nil {
		f, err := safefile.OpenOwned(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err == nil {
			err = safefile.WriteVia(f, identityPath, []byte(identity.String()+"\n"), true)
		}
		if err != nil {
			return "", err
		}
	}
	if err := copyWithChecksum(ctx, s.path, partial, o.Recipients); err != nil {
		return "", err
	}
	if err := os.Rename(partial, path); err != nil {
		return "", err
	}
	return path, errors.Join(safefile.Sync(filepath.Dir(path)), safefile.Sync(s.dir))
}

// dropStatistics removes the results of ANALYZE from a closed store, so that the previous
// release can restore its copy. The store must be verified, because a write could spread damage.
func (s *Store) dropStatistics(ctx context.Context, o UpgradeOptions) error {
	c, err := openWriter(s.path, s.space.walPages())
	if err != nil {
		return err
	}
	dropped, err := dbfile.DropStatistics(c)
	if err := errors.Join(err, c.Close()); err != nil || !dropped {
		return dbfile.TranslateError(err, s.path)
	}
	if err := Checkpoint(s.path); err != nil {
		return err
	}
	return o.Verify(ctx, s.path)
}

// checkUpgradeSpace returns store.ErrFull unless the copy and the migration both fit
// once the leftovers are removed.
func (s *Store) checkUpgradeSpace(schema int, leftovers []string) error {
	var need int64
	if _, err := s.writer.conn.One(func(r tables.Row) { need = r.Int(0) + 2*RestoreSpace(schema, map[string]int64{"dedup": r.Int(1)}) },
		"SELECT page_count * page_size, (SELECT count(*) FROM dedup) FROM pragma_page_count, pragma_page_size"); err != nil {
		return err
	}
	for _, name := range leftovers {
		if info, err := os.Lstat(name); err == nil {
			need -= info.Size()
		}
	}
	if free, _, err := s.space.measure(s.dir); err == nil && free < need {
		return fmt.Errorf("%w: the upgrade requires %d MiB more: free some space or enlarge the volume", store.ErrFull, (need-free)>>20+1)
	}
	return nil
}

func checkFile(ctx context.Context, path string) error {
	f, err := OpenFile(path, "")
	if err != nil {
		return err
	}
	return errors.Join(f.Check(ctx), f.Close())
}

// copyWithChecksum copies a file at rest with its unused bytes cleared and its checksum added,
// syncs the copy and reads it back. With recipients, it writes nothing unencrypted.
func copyWithChecksum(ctx context.Context, from, to string, recipients []age.Recipient) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := safefile.OpenOwned(to, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	written, read := sha256.New(), sha256.New()
	if err := writeAtRestCopy(ctx, io.MultiWriter(out, written), in, recipients); err != nil {
		return err
	}
	if err := out.Sync(); err != nil {
		return err
	}
	if _, err := io.Copy(read, io.NewSectionReader(out, 0, math.MaxInt64)); err != nil {
		return err
	}
	if !bytes.Equal(read.Sum(nil), written.Sum(nil)) {
		return fmt.Errorf("%s was not written correctly: check the disk", to)
	}
	return nil
}

// writeAtRestCopy writes the contents of copyWithChecksum's copy to w.
func writeAtRestCopy(ctx context.Context, w io.Writer, in *os.File, recipients []age.Recipient) error {
	cleared, err := pagefile.ClearUnused(ctx, in)
	if err != nil {
		return err
	}
	var checksum Checksum
	if err := cleared.EachPage(func(page []byte, _ int64, _ bool) error { _, err := checksum.Write(page); return err }); err != nil {
		return err
	}
	finish := func() error { return nil }
	if len(recipients) > 0 {
		encrypter, err := age.Encrypt(w, recipients...)
		if err != nil {
			return err
		}
		w, finish = encrypter, encrypter.Close
	}
	if err := cleared.EachPage(func(page []byte, offset int64, _ bool) error {
		if offset == 0 {
			copy(page[checksumOffset:], checksum.encode())
		}
		_, err := w.Write(page)
		return err
	}); err != nil {
		return err
	}
	return finish()
}

// NewestSchema returns the schema to which this version migrates a store.
func NewestSchema() (int, error) { return len(dbfile.Migrations), nil }

// dedupRewriteBytes is the disk space that schema 8 requires for each dedup row: the
// new row and its index entry, in the WAL and then in the database.
const dedupRewriteBytes = 550

// RestoreSpace estimates the disk space that [PrepareRestore] requires to upgrade a file with this
// schema and these [File.Rows].
func RestoreSpace(schema int, rows map[string]int64) int64 {
	if schema >= 8 {
		return 0
	}
	return rows["dedup"] * dedupRewriteBytes / 2 // PrepareRestore writes no WAL
}
