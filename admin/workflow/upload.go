package workflow

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const (
	minUploadPart = 64 << 10
	// uploadProgressStep is how many bytes pass between two reports, each of which redraws a bar.
	uploadProgressStep = 256 << 10
	// maxUploadRetries lets the delays without progress add up to about 30 seconds.
	maxUploadRetries = 8
)

// Upload sends the first a.Bytes bytes of file to the relay, and returns the ID for a restore or
// a drill. It computes a.SHA256 itself. It continues an earlier upload of the same file, retries
// after a lost connection, and sends smaller parts if a proxy does not pass large ones.
//
// progress may be nil. Calls of it do not overlap, but may come from another goroutine.
func Upload(ctx context.Context, svc admin.API, a admin.UploadAction, file io.ReaderAt, progress func(stage string, done, total int64)) (id string, err error) {
	if progress == nil {
		progress = func(string, int64, int64) {}
	}
	u := &uploadRun{svc: svc, action: a, file: file, progress: progress, partSize: admin.MaxUploadPart}
	sum := sha256.New()
	if _, err := io.Copy(sum, u.section(ctx, "read", 0, a.Bytes)); err != nil {
		return "", err
	}
	u.action.SHA256 = hex.EncodeToString(sum.Sum(nil))
	if err := u.sendAll(ctx); ctx.Err() != nil {
		return "", errors.New("interrupted; repeat the command to continue the upload")
	} else if err != nil {
		return "", err
	}
	return u.state.ID, nil
}

// uploadRun is one call of Upload.
type uploadRun struct {
	svc      admin.API
	action   admin.UploadAction
	file     io.ReaderAt
	progress func(stage string, done, total int64)

	state    admin.Upload
	partSize int64
	furthest int64 // the most that the relay has had; it starts again after a restart
	retries  int   // since furthest last grew
}

func (u *uploadRun) sendAll(ctx context.Context) (err error) {
	if u.state, err = u.svc.BeginUpload(ctx, u.action); err != nil {
		if u.state, err = u.beginAgain(ctx, err); err != nil {
			return err
		}
	}
	for u.state.Received < u.action.Bytes {
		if u.state.Received > u.furthest {
			u.furthest, u.retries = u.state.Received, 0
		}
		part := admin.UploadPart{ID: u.state.ID, Offset: u.state.Received, Bytes: min(u.partSize, u.action.Bytes-u.state.Received)}
		content := u.section(ctx, "upload", part.Offset, part.Bytes)
		state, err := u.svc.WriteUpload(ctx, part, content)
		switch {
		case content.err != nil:
			return content.err
		case errors.Is(err, admin.ErrPartTooLarge) && part.Bytes <= minUploadPart:
			return fmt.Errorf("upload a part of %s: %w: raise its limit on request bodies", display.Size(part.Bytes), err)
		case errors.Is(err, admin.ErrPartTooLarge):
			u.halve(part)
		case err == nil && state.Received > part.Offset:
			u.state = state
		default:
			if err := u.resume(ctx, part, err); err != nil {
				return err
			}
		}
	}
	return nil
}

func (u *uploadRun) halve(part admin.UploadPart) { u.partSize = max(part.Bytes/2, minUploadPart) }

// resume asks the relay how much it has, after part has failed with err or has added nothing.
func (u *uploadRun) resume(ctx context.Context, part admin.UploadPart, err error) error {
	if err == nil {
		err = errors.New("the relay received an empty part")
	}
	state, err := u.beginAgain(ctx, err)
	if err != nil {
		return err
	}
	if state == u.state { // a proxy that buffers forwards nothing of a part that takes too long
		u.halve(part)
	}
	u.state = state
	return nil
}

// beginAgain repeats the upload's first request after the failure err, until it succeeds or the
// retries are used up. That is safe, because the relay returns the same upload for the same file.
func (u *uploadRun) beginAgain(ctx context.Context, err error) (state admin.Upload, _ error) {
	for err != nil && mayPass(err) {
		if u.retries == maxUploadRetries {
			return state, fmt.Errorf("%w; repeat the command to continue the upload", err)
		}
		if err := backoff.Sleep(ctx, backoff.Double(250*time.Millisecond, 8*time.Second, u.retries)); err != nil {
			return state, err
		}
		u.retries++
		state, err = u.svc.BeginUpload(ctx, u.action)
	}
	return state, err
}

// mayPass reports whether a retry might succeed. An upload that the relay has lost begins again.
func mayPass(err error) bool {
	if errors.Is(err, admin.ErrUnknownRoute) {
		return false
	}
	return admin.Kind(err) == "" || errors.Is(err, store.ErrUnavailable) || errors.Is(err, errkind.ErrNotFound)
}

func (u *uploadRun) section(ctx context.Context, stage string, offset, size int64) *fileSection {
	return &fileSection{ctx: ctx, run: u, stage: stage, offset: offset, end: offset + size}
}

// fileSection reads a range of the file, and reports the progress.
type fileSection struct {
	ctx         context.Context
	run         *uploadRun
	stage       string
	offset, end int64
	err         error // tells a failure of the file from one of the connection
}

func (s *fileSection) Read(p []byte) (int, error) {
	if s.offset == s.end {
		return 0, io.EOF
	}
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	p = p[:min(int64(len(p)), s.end-s.offset)]
	n, err := s.run.file.ReadAt(p, s.offset)
	if s.offset += int64(n); s.offset%uploadProgressStep < int64(n) {
		s.run.progress(s.stage, s.offset, s.run.action.Bytes)
	}
	switch {
	case n == len(p):
	case err == io.EOF:
		s.err = errors.New("the file has become shorter during its upload")
	default:
		s.err = err
	}
	return n, s.err
}
