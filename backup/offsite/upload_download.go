package offsite

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Progress receives the bytes done in a stage of a transfer. It may be nil.
type Progress func(stage string, done, total int64)

func (p Progress) report(stage string, done, total int64) {
	if p != nil {
		p(stage, done, total)
	}
}

// Local is a verified backup on disk.
type Local struct {
	File         io.ReaderAt
	Manifest     backup.Manifest
	StoreDir     string
	StoreCreated time.Time
}

// Upload sends a backup, reads it back, and then writes its manifest. The backup's
// number continues the bucket's sequence, which outlives the local one. Prune removes
// what a failed upload leaves.
func (f *Folder) Upload(ctx context.Context, key wire.PrivateKey, l Local, progress Progress) (Backup, error) {
	s, n, err := f.claimNumber(ctx, l.Manifest.N, func(n *numbers) *int64 { return &n.Backup })
	if err != nil {
		return Backup{}, err
	}
	list, m := s.backups, signedManifest{Manifest: l.Manifest, StoreCreated: l.StoreCreated}
	m.N = n
	if f.member != nil {
		m.Writer = s.self.ID
	}
	for _, b := range list {
		if b.Verified && b.origin.writer == m.Writer && b.Receipt.SHA256 == m.SHA256 && f.Download(ctx, b, io.Discard, progress) == nil {
			return b, nil // a retry after a lost response
		}
	}
	name := m.objectName()
	for ; slices.ContainsFunc(list, func(b Backup) bool { return b.Name == name }); name = m.objectName() {
		m.N++
	}
	at := f.at.join(name)
	m.Removed, m.Pruned = nil, nil
	m.File, m.Restore = at.String(), backup.RestoreCommand(at.String(), l.StoreDir, m.Encrypted)
	if err := f.client.putObject(ctx, at, uploadReader{l.File, m.Bytes, progress}); err != nil {
		return Backup{}, err
	}
	if err := f.copyObject(ctx, name, m.Manifest, io.Discard, "check the upload", progress); errors.Is(err, backup.ErrBad) {
		return Backup{}, notStoredError(at)
	} else if err != nil {
		return Backup{}, err
	}
	signed, err := signDocument(key, manifestContext, m)
	if err != nil {
		return Backup{}, err
	}
	if err := f.client.putSmall(ctx, f.at.join(name+manifestSuffix), signed); err != nil {
		return Backup{}, err
	}
	b, err := f.Find(ctx, name) // a restore has to find it too
	if errors.Is(err, fs.ErrNotExist) {
		return Backup{}, notListedError(f.at)
	}
	return b, err
}

type uploadReader struct {
	file     io.ReaderAt
	size     int64
	progress Progress
}

func (r uploadReader) ReadAt(p []byte, offset int64) (int, error) {
	r.progress.report("upload", offset, r.size)
	return r.file.ReadAt(p, offset)
}

// Download writes a backup to w. The error is backup.ErrBad if the manifest is invalid,
// or the object is missing or differs from it. A broken connection is never that.
func (f *Folder) Download(ctx context.Context, b Backup, w io.Writer, progress Progress) error {
	if err := b.checkUsable(); err != nil {
		return err
	}
	err := f.copyObject(ctx, b.Name, b.Receipt, w, "download", progress)
	if bad, ok := errors.AsType[*badObjectError](err); !ok || !bad.incomplete {
		return err
	}
	// A proxy may return 404 or end a response early, so the listing has to agree.
	objects, listErr := f.client.listObjects(ctx, f.at)
	if listErr == nil && slices.ContainsFunc(objects, func(o object) bool { return o.name == b.Name && o.size == b.Receipt.Bytes }) {
		listErr = fmt.Errorf("download %s: %w: the object is listed with its full size, but did not arrive in full", b.Path, ErrUnavailable)
	}
	return cmp.Or(listErr, err)
}

// DownloadRest writes a backup to w from offset on. Unlike [Folder.Download], it cannot check
// the size or the hash, so the caller must.
func (f *Folder) DownloadRest(ctx context.Context, b Backup, offset int64, w io.Writer) error {
	if err := b.checkUsable(); err != nil {
		return err
	}
	return f.client.getObjectFrom(ctx, f.at.join(b.Name), w, offset, b.Receipt.Bytes)
}

// checkUsable returns an error unless the backup has a valid manifest of this relay.
func (b Backup) checkUsable() error {
	if b.readErr == nil && !b.Ours {
		return &badObjectError{url: b.Path, reason: b.Problem}
	}
	return b.readErr
}

// badObjectError is a [backup.ErrBad] for an object that does not match a valid manifest.
type badObjectError struct {
	url, reason string
	incomplete  bool // the object is missing or too short
}

func (e *badObjectError) Error() string {
	return fmt.Sprintf("%s: %v: %s", e.url, backup.ErrBad, e.reason)
}
func (e *badObjectError) Unwrap() error { return backup.ErrBad }

func (f *Folder) copyObject(ctx context.Context, name string, m backup.Manifest, w io.Writer, stage string, progress Progress) error {
	at, sum := f.at.join(name), sha256.New()
	var n int64
	count := writerFunc(func(p []byte) {
		n += int64(len(p))
		progress.report(stage, n, m.Bytes)
	})
	switch err := f.client.getObject(ctx, at, io.MultiWriter(w, sum, count), m.Bytes); {
	case errors.Is(err, fs.ErrNotExist):
		return &badObjectError{url: at.String(), reason: "its object is missing", incomplete: true}
	case err != nil:
		return err
	case n < m.Bytes:
		return &badObjectError{url: at.String(), reason: fmt.Sprintf("it has %d bytes, its manifest says %d", n, m.Bytes), incomplete: true}
	case hex.EncodeToString(sum.Sum(nil)) != m.SHA256:
		return &badObjectError{url: at.String(), reason: "its SHA-256 differs from its manifest"}
	}
	return nil
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

// Fetch downloads a backup and its manifest into dir, which the caller removes, and
// returns the backup's path. It returns the errors of Download, and backup.ErrNoSpace.
func (f *Folder) Fetch(ctx context.Context, b Backup, dir string, progress Progress) (string, error) {
	if free, size, err := safefile.Space(dir); err == nil && free < b.Receipt.Bytes+store.LeastFree(size) {
		return "", fmt.Errorf("%w in %s to download %s: %d MiB needed, %d MiB free",
			backup.ErrNoSpace, filepath.Dir(dir), b.Path, (b.Receipt.Bytes+store.LeastFree(size))>>20+1, free>>20)
	}
	path := filepath.Join(dir, b.Name)
	file, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", err
	}
	if err := errors.Join(f.Download(ctx, b, file, progress), file.Close()); err != nil {
		return "", errors.Join(err, os.Remove(path))
	}
	return path, os.WriteFile(path+manifestSuffix, b.manifest, 0o600)
}
