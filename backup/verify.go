package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// VerifyOptions holds the expectations and options for [Verify].
type VerifyOptions struct {
	// Key is the relay key that the backup must belong to. Zero accepts any.
	Key wire.PublicKey
	// FormerKeys are the fingerprints of the keys that Key replaced. A backup from
	// before a rekey belongs to one of them.
	FormerKeys []string
	// Identities decrypt an encrypted backup.
	Identities []age.Identity
	// Name replaces the backup's path in errors, for a temporary copy of a backup.
	Name string
	// Scratch is a private directory with space for a decrypted copy and for sorting.
	// If empty, the copy goes to the system's temporary directory.
	Scratch  string
	Progress func(stage string, done, total int64) // may be nil
	Now      func() time.Time                      // nil means time.Now
	// Inspect, if set, is called with the contents of the backup before they are checked.
	Inspect func(store.Reader)
}

// Verify reads all of the backup at path and runs the checks from [CheckFile] to
// [CheckDate]. A bad backup is not an error: it yields a report whose Good is false. If
// the backup is encrypted and o has no identities, Verify returns [ErrEncrypted] and
// the checks it could run. Any other error is [ErrUnchecked] and says nothing about the
// backup.
//
// Verify does not change the file or leave files next to it. Its memory use does not
// grow with the size of the backup.
func Verify(ctx context.Context, path string, o VerifyOptions) (Report, error) {
	return (&verification{VerifyOptions: o, path: path}).runAndReport(ctx)
}

func (v *verification) runAndReport(ctx context.Context) (Report, error) {
	if v.Progress == nil {
		v.Progress = func(string, int64, int64) {}
	}
	if v.Now == nil {
		v.Now = time.Now
	}
	v.Name = cmp.Or(v.Name, v.path)
	v.result.File = v.path
	err := v.runChecks(ctx)
	unexpected := err != nil && !errors.Is(err, ErrEncrypted) && !errors.Is(err, ErrBad)
	switch {
	case errors.Is(err, errStopChecks):
		err = nil
	case unexpected && v.result.Damage() != "" && ctx.Err() == nil: // the bytes read so far already show damage
		err = nil
	case unexpected:
		err = fmt.Errorf("%s %w: %w", v.Name, ErrUnchecked, err)
	}
	v.result.Good = err == nil && !slices.ContainsFunc(v.result.Checks, func(c Check) bool { return !c.OK })
	return v.result, err
}

type verification struct {
	VerifyOptions
	Copying          // zero, except for a restore
	path      string // the path that the caller gave
	result    Report
	encrypted bool
	checksum  sqlite.Checksum // computed over the unencrypted bytes
	copyPath  string          // the result of CopyTo
	// oneCore runs the checks one after another, to leave CPU time to a relay.
	oneCore bool
	// beforeSorting, if set, is called with the disk space that the remaining checks need.
	beforeSorting func(size int64) error
}

// errStopChecks ends a verification after a failure that makes the remaining checks pointless.
var errStopChecks = errors.New("a check failed")

func (v *verification) passCheck(name, format string, args ...any) {
	v.result.Checks = append(v.result.Checks, Check{name, true, fmt.Sprintf(format, args...)})
}

// failCheck records that bytes of the backup were read and found wrong.
func (v *verification) failCheck(name, format string, args ...any) error {
	v.result.Checks = append(v.result.Checks, Check{name, false, fmt.Sprintf(format, args...)})
	return errStopChecks
}

// failInconclusive records a failed check that does not show the backup to be damaged.
func (v *verification) failInconclusive(name, format string, args ...any) error {
	v.result.Inconclusive = append(v.result.Inconclusive, Check{name, false, fmt.Sprintf(format, args...)})
	return v.failCheck(name, format, args...)
}

func (v *verification) runChecks(ctx context.Context) error {
	if v.Stream != nil {
		return v.checkStream(ctx, v.Stream.Manifest)
	}
	if err := v.checkFile(); err != nil {
		return err
	}
	if err := v.checkManifest(); err != nil {
		return err
	}
	if err := v.checkHash(ctx); err != nil {
		return err
	}
	if !v.encrypted {
		return v.openStore(ctx, cmp.Or(v.copyPath, v.path), func() {})
	}
	if v.DecryptTo != nil {
		var kept string
		if err := v.checkDecryption(func(w io.Writer) (err error) { kept, err = v.DecryptTo(v.result, w); return err }); err != nil {
			return err
		}
		return v.openStore(ctx, kept, func() {})
	}
	var plain *os.File
	if err := v.checkDecryption(func(w io.Writer) (err error) {
		plain, err = v.decryptToTemp(ctx, w)
		return err
	}); err != nil {
		return err
	}
	// Unlink the decrypted copy as soon as it is open, so that a crash leaves nothing.
	unlink := sync.OnceValue(func() error { return os.Remove(plain.Name()) })
	err := v.openStore(ctx, plain.Name(), func() { _ = unlink() })
	if unlinkErr := unlink(); unlinkErr != nil {
		err = unlinkErr
	}
	return errors.Join(err, plain.Close())
}

// checkFile checks the file's type and side files without opening it. Opening and closing a
// live store's database would release this process's locks on it.
func (v *verification) checkFile() error {
	st, err := os.Lstat(v.path)
	switch {
	case err != nil:
		return err
	case st.IsDir():
		return v.failCheck(CheckFile, "it is a folder")
	case st.Mode()&fs.ModeSymlink != 0:
		return v.failCheck(CheckFile, "it is a symbolic link: use the path of its target")
	case !st.Mode().IsRegular():
		return v.failCheck(CheckFile, "it is not a regular file")
	}
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		sidecar, err := os.Lstat(v.path + suffix)
		if err != nil {
			continue
		}
		if suffix == "-shm" || sidecar.Size() > 0 {
			if err := sqlite.CheckNotTypeScript(v.path); err != nil {
				return v.reportOpenError(err, v.path)
			}
			return v.failInconclusive(CheckFile, "it is a store that is in use or was not closed cleanly: %s exists; take a backup with agentmbx relay backup", v.path+suffix)
		}
	}
	if safefile.IsLive(st) {
		return v.failInconclusive(CheckFile, "it belongs to a database that is in use; take a backup with agentmbx relay backup")
	}
	if st.Size() == 0 {
		return v.failCheck(CheckFile, "it is empty")
	}
	v.passCheck(CheckFile, "%s", display.Size(st.Size()))
	return nil
}

func (v *verification) checkManifest() error {
	r, err := ReadManifest(v.path)
	switch {
	case err == nil:
		v.result.Receipt = &r
		text := "the manifest is dated " + display.Time(r.At)
		if r.N > 0 { // a copy under another name has no number
			text += fmt.Sprintf(", backup number %d", r.N)
		}
		v.passCheck(CheckManifest, "%s", text)
	case errors.Is(err, fs.ErrNotExist):
		v.passCheck(CheckManifest, "the file has no manifest")
	case errors.As(err, new(*fs.PathError)):
		return err
	case errors.Is(err, errNewerManifest):
		_ = v.failInconclusive(CheckManifest, "%v", err)
	default:
		_ = v.failCheck(CheckManifest, "%v", err)
	}
	return nil
}

// checkHash hashes the file as it is stored and compares it with the manifest.
func (v *verification) checkHash(ctx context.Context) error {
	f, st, err := fileio.OpenRegular(v.path)
	if err != nil {
		return err
	}
	defer f.Close()
	intro := make([]byte, len(ageHeader))
	n, err := f.ReadAt(intro, 0)
	if err != nil && err != io.EOF {
		return err
	}
	v.encrypted = bytes.HasPrefix(intro[:n], []byte(ageHeader))
	sum := fileio.NewDigest()
	read := func(to io.Writer) error {
		_, err := fileio.CopyStream(ctx, io.MultiWriter(sum, &v.checksum, to), f, func(n int64) { v.Progress("read", n, st.Size()) })
		return err
	}
	if v.CopyTo != nil && !v.encrypted {
		v.copyPath, err = v.CopyTo(st.Size(), read)
	} else {
		err = read(io.Discard)
	}
	if err != nil {
		return err
	}
	v.result.Bytes, v.result.SHA256, v.result.Encrypted = sum.Size, sum.Hex(), v.encrypted
	r := v.result.Receipt
	switch {
	case sum.Size != st.Size():
		return v.failInconclusive(CheckFile, "it changed while it was read: %d bytes, then %d", st.Size(), sum.Size)
	case r == nil:
		v.passCheck(CheckSHA256, "%s", v.result.SHA256)
	case r.Bytes != sum.Size:
		_ = v.failCheck(CheckSHA256, "%d bytes; the manifest says %d: %s", sum.Size, r.Bytes, describeSizeChange(sum.Size, r.Bytes))
	case r.SHA256 != v.result.SHA256:
		_ = v.failCheck(CheckSHA256, "%s; the manifest says %s: the file has changed", v.result.SHA256, r.SHA256)
	default:
		v.passCheck(CheckSHA256, "%s, as the manifest says", v.result.SHA256)
	}
	if r != nil && r.Encrypted != v.encrypted {
		_ = v.failCheck(CheckManifest, "encrypted is %v in the manifest, but %v for the file", r.Encrypted, v.encrypted)
	}
	return nil
}

func describeSizeChange(have, claimed int64) string {
	if have < claimed {
		return "the file is truncated"
	}
	return "the file has extra bytes"
}

// checkDecryption checks the plain bytes that open writes.
func (v *verification) checkDecryption(open func(plain io.Writer) error) error {
	if len(v.Identities) == 0 {
		return fmt.Errorf("%s: %w", v.Name, ErrEncrypted)
	}
	v.checksum = sqlite.Checksum{}
	sum := fileio.NewDigest()
	err := open(io.MultiWriter(sum, &v.checksum))
	var bad *fileio.DecryptError
	switch {
	case errors.As(err, &bad):
		v.result.Unopened = bad.ForOtherIdentity()
		return v.failCheck(CheckDecrypt, "%v", bad)
	case err != nil:
		return err
	}
	switch r := v.result.Receipt; {
	case r != nil && r.Encrypted && r.PlainSHA256 != sum.Hex():
		_ = v.failCheck(CheckDecrypt, "the decrypted file has SHA-256 %s; the manifest says %s", sum.Hex(), r.PlainSHA256)
	case sum.Size > v.result.Bytes:
		v.passCheck(CheckDecrypt, "%s after decompression", display.Size(sum.Size))
	default:
		v.passCheck(CheckDecrypt, "%s", display.Size(sum.Size))
	}
	return nil
}

// openStore checks the store in the file plain. It calls opened once it no longer needs the
// file's name.
func (v *verification) openStore(ctx context.Context, plain string, opened func()) error {
	if v.Cache.covers(v.result) {
		v.result = v.Cache.report
		return nil
	}
	f, err := sqlite.OpenFile(plain, v.Scratch)
	if err != nil {
		return v.reportOpenError(err, plain)
	}
	return errors.Join(v.checkStore(ctx, f, opened), f.Close())
}

// reportOpenError records a failed check if err shows why the file is not a usable store,
// and otherwise returns err. It drops the file's path from package sqlite's message.
func (v *verification) reportOpenError(err error, plain string) error {
	text := strings.ReplaceAll(display.FirstLine(err), plain+": ", "")
	text = strings.Replace(text, store.ErrDamaged.Error(), "it is damaged", 1)
	if v.encrypted {
		text = "after decryption: " + strings.ReplaceAll(text, plain, "it")
	}
	switch {
	case sqlite.Damaged(err):
		return v.failCheck(CheckStore, "%s", text)
	case errors.Is(err, store.ErrNewerSchema), errors.Is(err, store.ErrNotAtRest), errors.Is(err, store.ErrNeedsImport):
		return v.failInconclusive(CheckStore, "%s", text)
	}
	return err
}
