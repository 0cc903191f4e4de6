package offsite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	maxParallelReads = 8
	maxListings      = 3 // of a folder that keeps changing
	// readTimeout ends the read of a manifest, record or writer that makes no progress.
	readTimeout = 10 * time.Second
	// After maxFailedReads in one listing, an object that failed within retryPause is not read
	// again. A lifecycle rule may have archived thousands.
	maxFailedReads = 16
	retryPause     = 10 * time.Minute
)

var errNotReturned = errors.New("the object is listed, but did not arrive in full")

// slowFailure is a failed read that is not repeated for a while, because one upload reads the
// folder several times.
type slowFailure struct {
	err     error
	timeout time.Duration
	until   time.Time
}

// readListed returns a signed object that a listing of dir has shown. It leaves the caller
// time for other objects. Its error is never fs.ErrNotExist.
func (c *Client) readListed(ctx context.Context, dir Location, o object, limit int64) ([]byte, error) {
	at, began := dir.join(o.name), time.Now()
	timeout := c.readTimeout(at)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, max(timeout/5, time.Until(deadline)/3))
	}
	v, _ := c.slowFailures.Load(at)
	if last, ok := v.(slowFailure); ok && began.Before(last.until) && timeout <= 2*last.timeout {
		return nil, last.err
	}
	read, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(timeout, cancel)
	defer stalled.Stop()
	var b bytes.Buffer
	b.Grow(int(min(max(o.size, 0), limit+1)))
	err := c.getObject(read, at, io.MultiWriter(&b, writerFunc(func([]byte) { stalled.Reset(timeout) })), min(limit, documentLimit(o.size)))
	switch {
	case errors.Is(err, fs.ErrNotExist), int64(b.Len()) > documentLimit(o.size),
		err == nil && int64(b.Len()) < min(o.size, limit) && !json.Valid(b.Bytes()):
		return nil, fmt.Errorf("download %s: %w: %w", at, ErrUnavailable, errNotReturned)
	case err == nil || ctx.Err() != nil:
		return b.Bytes(), err
	case read.Err() != nil:
		err = fmt.Errorf("download %s: %w: timed out", at, ErrUnavailable)
	}
	if took := time.Since(began); took > timeout/20 {
		c.slowFailures.Store(at, slowFailure{err, timeout, time.Now().Add(3 * took)})
	}
	return nil, err
}

// object is an entry of a listing. A folder's name ends in a slash.
type object struct {
	name     string
	size     int64
	etag     string
	modified time.Time
}

// listObjects returns everything directly below dir, or an error: never a part.
func (c *Client) listObjects(ctx context.Context, dir Location) ([]object, error) {
	return c.list(ctx, dir, "", false)
}

// list is listObjects for the names that sort after the given one.
// If recursive is set, it returns the objects in the folders instead of the folders.
func (c *Client) list(ctx context.Context, dir Location, after string, recursive bool) (list []object, err error) {
	if c.err != nil {
		return nil, c.err
	}
	prefix := dir.join("").Key
	if after != "" {
		after = prefix + after
	}
	for o := range c.s3.ListObjectsIter(withListing(ctx), dir.Bucket, minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: recursive, MaxKeys: pageEntries, FetchOwner: new(false)}) {
		if o.Err != nil {
			return nil, translateError(ctx, "list", dir, o.Err)
		}
		if name, ok := strings.CutPrefix(o.Key, prefix); ok {
			list = append(list, object{name, o.Size, o.ETag, o.LastModified.UTC()})
		}
	}
	return list, translateError(ctx, "list", dir, ctx.Err())
}

// getSmall returns at most limit+1 bytes of an object.
func (c *Client) getSmall(ctx context.Context, at Location, limit int64) ([]byte, error) {
	var b bytes.Buffer
	err := c.getObject(ctx, at, &b, limit)
	return b.Bytes(), err
}

// getObject copies at most limit+1 bytes of an object to w. It resumes a broken response, and
// gives up after several attempts without progress. An error of w is returned as it is.
func (c *Client) getObject(ctx context.Context, at Location, w io.Writer, limit int64) error {
	return c.getObjectFrom(ctx, at, w, 0, limit)
}

// getObjectFrom is like getObject, but skips the first offset bytes, which count towards limit.
func (c *Client) getObjectFrom(ctx context.Context, at Location, w io.Writer, offset, limit int64) error {
	for failures := 1; ; failures++ {
		var o minio.GetObjectOptions
		if offset > 0 {
			_ = o.SetRange(offset, 0) // the range is valid
		}
		body, _, header, err := c.s3.GetObject(withObjectLimit(ctx, limit+1), at.Bucket, at.Key, o)
		if err != nil {
			return translateObjectError(ctx, "download", at, err)
		}
		src := &sourceReader{r: body}
		if offset > 0 && header.Get("Content-Range") == "" { // the server ignored the range
			_, _ = io.CopyN(io.Discard, src, offset) // src keeps the error
		}
		n, err := io.Copy(w, io.LimitReader(src, limit+1-offset))
		_ = body.Close()
		offset += n
		if n > 0 {
			failures = 0
		}
		switch {
		case src.err == nil:
			return err
		case failures == maxAttempts || ctx.Err() != nil:
			return translateError(ctx, "download", at, src.err)
		}
	}
}

// sourceReader keeps the first read error, to tell it from a write error.
type sourceReader struct {
	r   io.Reader
	err error
}

func (s *sourceReader) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.r.Read(p)
	if err != io.EOF {
		s.err = err
	}
	return n, err
}
