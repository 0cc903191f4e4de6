package service

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	// uploadLife is how long an upload that nothing uses is kept after its last request.
	uploadLife = 15 * time.Minute
	// uploadIdle is the pause after which it gives way to a backup. That is longer than a sender waits
	// before a retry, and shorter than a backup waits for space.
	uploadIdle = 20 * time.Second
)

// uploadSet has the files that operators have uploaded, in the store's folder. A new upload replaces
// any that no drill or restore is using, which limits their number. The state is only in memory,
// so no upload outlasts its relay.
type uploadSet struct {
	folder *backup.Folder
	log    *slog.Logger
	life   time.Duration
	// backupWaits reports whether a running backup may lack the space of an upload.
	backupWaits func() bool

	mu     sync.Mutex
	byID   map[string]*uploadedFile
	closed bool
	// The sender of the last upload that was cut short learns why from its next request.
	failedID string
	failure  error
}

func newUploadSet(folder *backup.Folder, log *slog.Logger, backupWaits func() bool) *uploadSet {
	return &uploadSet{folder: folder, log: log, life: uploadLife, backupWaits: backupWaits, byID: map[string]*uploadedFile{}}
}

// uploadedFile is one upload. Its set's lock guards it.
type uploadedFile struct {
	admin.Upload
	action  admin.UploadAction
	dir     string
	out     *os.File // nil once the file is complete
	sum     hash.Hash
	users   int       // drills and restores
	usedAt  time.Time // of its last request
	expiry  *time.Timer
	unclaim func(error) error
	removed func() // see uploadSet.begin
}

// path has a fixed name, because the sender's is untrusted.
func (u *uploadedFile) path() string { return filepath.Join(u.dir, "uploaded") }

func (u *uploadedFile) matches(a admin.UploadAction) bool {
	own := u.action
	sameManifest := bytes.Equal(own.Manifest, a.Manifest) && (own.Manifest == nil) == (a.Manifest == nil)
	return own.Name == a.Name && own.Bytes == a.Bytes && own.SHA256 == a.SHA256 && sameManifest
}

var errUploadStoppedForMail = fmt.Errorf("%w: %w: the upload was removed to leave space for mail; free up space and try again", errkind.ErrRefused, backup.ErrNoSpace)

// resume returns the upload of a's file. If there is none, it makes way for one.
func (s *uploadSet) resume(a admin.UploadAction) (_ admin.Upload, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.resumeLocked(a)
}

func (s *uploadSet) resumeLocked(a admin.UploadAction) (_ admin.Upload, ok bool) {
	for _, u := range s.byID {
		if u.matches(a) && !s.closed {
			u.usedAt = time.Now()
			return u.Upload, true
		}
	}
	s.removeUnused(fmt.Errorf("%w: a later upload by %s has replaced this one", errkind.ErrRefused, a.Actor))
	return admin.Upload{}, false
}

// begin is resume, but creates the upload if there is none. It then calls removed once that has gone.
func (s *uploadSet) begin(a admin.UploadAction, removed func()) (_ admin.Upload, isNew bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return admin.Upload{}, false, fmt.Errorf("%w: the relay is restarting or stopping", errkind.ErrRefused)
	}
	if state, ok := s.resumeLocked(a); ok {
		return state, false, nil
	}
	u, err := s.create(a)
	if err != nil {
		return admin.Upload{}, false, explainUploadError(err)
	}
	u.removed = removed
	return u.Upload, true, nil
}

func (s *uploadSet) create(a admin.UploadAction) (_ *uploadedFile, err error) {
	u := &uploadedFile{Upload: admin.Upload{ID: uuid.NewString()}, action: a, sum: sha256.New()}
	// It is named like a drill's, so the start after a crash removes it.
	if u.dir, err = safefile.MkdirTemp(s.folder.StoreDir, backup.DrillPrefix(s.folder.Key)+"upload-"); err != nil {
		return nil, err
	}
	if err := u.createFiles(); err != nil {
		return nil, errors.Join(err, os.RemoveAll(u.dir))
	}
	var claim context.Context
	claim, u.unclaim = s.folder.ClaimScratch(context.Background(), true)
	context.AfterFunc(claim, func() {
		if errors.Is(context.Cause(claim), backup.ErrNoSpace) {
			s.removeIfUnused(u.ID, errUploadStoppedForMail) // a drill or restore has its own claim
		}
	})
	u.usedAt, u.expiry = time.Now(), time.AfterFunc(time.Second, func() { s.checkIdle(u) })
	s.byID[u.ID] = u
	return u, nil
}

func (u *uploadedFile) createFiles() (err error) {
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	if u.action.Manifest != nil {
		manifest, err := safefile.OpenOwned(u.path()+".json", flags, 0o600)
		if err != nil {
			return err
		}
		_, err = manifest.Write(u.action.Manifest)
		if err := errors.Join(err, manifest.Close()); err != nil {
			return err
		}
	}
	u.out, err = safefile.OpenOwned(u.path(), flags, 0o600)
	return err
}

// explainUploadError makes a full disk a refusal, which the sender does not retry.
func explainUploadError(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return errUploadStoppedForMail
	}
	return fmt.Errorf("store the upload: %w", err)
}

func (s *uploadSet) find(id string) (*uploadedFile, error) {
	if u := s.byID[id]; u != nil {
		return u, nil
	}
	if s.failure != nil && id == s.failedID {
		return nil, s.failure
	}
	return nil, fmt.Errorf("%w: this relay has no upload %.100q, which may have expired or been lost in a restart: upload the file again", errkind.ErrNotFound, id)
}

// checkPart refuses a part that would leave a gap, or exceed the file.
func (s *uploadSet) checkPart(p admin.UploadPart) (admin.Upload, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.find(p.ID)
	switch {
	case err != nil:
		return admin.Upload{}, err
	case p.Offset < 0 || p.Offset > u.Received:
		return admin.Upload{}, fmt.Errorf("%w: the offset must be 0 to %d, which is what the relay has received", errkind.ErrBadRequest, u.Received)
	case p.Bytes < 1 || p.Bytes > min(admin.MaxUploadPart, u.action.Bytes-p.Offset):
		return admin.Upload{}, fmt.Errorf("%w: a part must have 1 to %d bytes, and end within the file", errkind.ErrBadRequest, admin.MaxUploadPart)
	}
	return u.Upload, nil
}

// write stores the next bytes of a part that has passed checkPart. It skips those that the file
// already has, so nothing can change a complete file.
func (s *uploadSet) write(id string, offset int64, data []byte) (admin.Upload, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.find(id)
	if err != nil {
		return admin.Upload{}, err
	}
	u.usedAt = time.Now()
	if known := u.Received - offset; known < int64(len(data)) {
		err = u.append(data[known:])
	}
	if err != nil {
		s.remove(u, err)
		return admin.Upload{}, err
	}
	return u.Upload, nil
}

// append does not sync the file, which is of no use after a crash.
func (u *uploadedFile) append(data []byte) error {
	if _, err := u.out.Write(data); err != nil {
		return explainUploadError(err)
	}
	u.sum.Write(data)
	if u.Received += int64(len(data)); u.Received < u.action.Bytes {
		return nil
	}
	if err := u.closeFile(); err != nil {
		return explainUploadError(err)
	}
	if hex.EncodeToString(u.sum.Sum(nil)) != u.action.SHA256 {
		return fmt.Errorf("%w: the upload has another SHA-256 than was announced, so the file has changed or was damaged on its way: upload it again", errkind.ErrRefused)
	}
	return nil
}

func (u *uploadedFile) closeFile() error {
	out := u.out
	if out == nil {
		return nil
	}
	u.out = nil
	return out.Close()
}

// takenUpload is a complete upload that a drill or a restore is using.
type takenUpload struct {
	path    string
	label   string // replaces path in receipts, logs and errors
	release func() // removes the file, unless it has another user; may be repeated
}

func (s *uploadSet) take(id string) (takenUpload, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.find(id)
	if err != nil {
		return takenUpload{}, err
	}
	if u.Received < u.action.Bytes {
		return takenUpload{}, fmt.Errorf("%w: the upload is incomplete: the relay has %d of %d bytes", errkind.ErrRefused, u.Received, u.action.Bytes)
	}
	u.users++
	return takenUpload{u.path(), u.action.Name + " (uploaded)", sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if u.users--; u.users == 0 {
			s.remove(u, nil)
		}
	})}, nil
}

// close leaves the files that are in use, because a restore goes on after its relay has stopped.
func (s *uploadSet) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.removeUnused(nil)
}

// checkIdle runs every second, and removes an upload that its sender has abandoned.
func (s *uploadSet) checkIdle(u *uploadedFile) {
	backupWaits := s.backupWaits()
	s.mu.Lock()
	defer s.mu.Unlock()
	allowedIdle := s.life
	if backupWaits {
		allowedIdle = min(allowedIdle, uploadIdle)
	}
	switch {
	case s.byID[u.ID] == nil:
	case u.users == 0 && time.Since(u.usedAt) >= allowedIdle:
		s.remove(u, nil)
	default:
		u.expiry.Reset(time.Second)
	}
}

func (s *uploadSet) removeIfUnused(id string, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if u := s.byID[id]; u != nil && u.users == 0 {
		s.remove(u, why)
	}
}

func (s *uploadSet) removeUnused(why error) {
	for _, u := range s.byID {
		if u.users == 0 {
			s.remove(u, why)
		}
	}
}

// remove deletes an upload. why is for its sender, and is nil if that may simply begin again.
func (s *uploadSet) remove(u *uploadedFile, why error) {
	delete(s.byID, u.ID)
	if why != nil {
		s.failedID, s.failure = u.ID, why
	}
	u.expiry.Stop()
	err := errors.Join(u.closeFile(), os.RemoveAll(u.dir))
	_ = u.unclaim(nil) // it has no error of its own
	u.removed()
	fault.Task(s.log, "remove an uploaded file", err)
}
