package offsite

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// appendOnlyHint follows the error of a refused delete or overwrite.
const appendOnlyHint = "if the bucket is locked or append-only, set MBX_BACKUP_APPEND_ONLY=true"

// Callers read an object back, so a request does not sign its payload: not every server
// accepts chunked signatures.
var putOptions = minio.PutObjectOptions{ContentType: "application/octet-stream", DisableContentSha256: true}

// putObject uploads r with Content-MD5, the one checksum that all servers accept. Object Lock
// requires a checksum. The S3 library would buffer each part to compute it; this reads it twice.
func (c *Client) putObject(ctx context.Context, at Location, r uploadReader) error {
	put := c.putParts
	if r.size <= partSize || s3utils.IsGoogleEndpoint(*c.s3.EndpointURL()) { // as the library chooses
		put = c.putWhole
	}
	info, err := put(ctx, at, r)
	if info.VersionID != "" && info.VersionID != "null" {
		c.versioned.Store(true)
	}
	return translateError(ctx, "upload", at, err)
}

func (c *Client) putWhole(ctx context.Context, at Location, r uploadReader) (minio.UploadInfo, error) {
	body, sum, err := r.hashSection(0, r.size)
	if err != nil {
		return minio.UploadInfo{}, err
	}
	return c.s3.PutObject(ctx, at.Bucket, at.Key, body, r.size, sum, "", putOptions)
}

func (c *Client) putParts(ctx context.Context, at Location, r uploadReader) (info minio.UploadInfo, err error) {
	id, err := c.s3.NewMultipartUpload(ctx, at.Bucket, at.Key, putOptions)
	if err != nil {
		return info, err
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			defer cancel()
			_ = c.s3.AbortMultipartUpload(ctx, at.Bucket, at.Key, id) // Prune tries again
		}
	}()
	var parts []minio.CompletePart
	size := max(partSize, r.size/9000) // an upload has at most 10,000 parts
	for offset := int64(0); offset < r.size; offset += size {
		body, sum, err := r.hashSection(offset, min(size, r.size-offset))
		if err != nil {
			return info, err
		}
		part, err := c.s3.PutObjectPart(ctx, at.Bucket, at.Key, id, len(parts)+1, body, body.Size(), minio.PutObjectPartOptions{Md5Base64: sum, DisableContentSha256: true})
		if err != nil {
			return info, err
		}
		parts = append(parts, minio.CompletePart{PartNumber: part.PartNumber, ETag: part.ETag})
	}
	return c.s3.CompleteMultipartUpload(ctx, at.Bucket, at.Key, id, parts, minio.PutObjectOptions{})
}

// hashSection returns a section of r and its Content-MD5.
func (r uploadReader) hashSection(offset, size int64) (*io.SectionReader, string, error) {
	sum := md5.New()
	_, err := io.CopyN(sum, io.NewSectionReader(r.file, offset, size), size)
	return io.NewSectionReader(r, offset, size), base64.StdEncoding.EncodeToString(sum.Sum(nil)), err
}

func (c *Client) putBytes(ctx context.Context, at Location, b []byte) error {
	return c.putObject(ctx, at, uploadReader{file: bytes.NewReader(b), size: int64(len(b))})
}

// putSmall uploads b and reads it back.
func (c *Client) putSmall(ctx context.Context, at Location, b []byte) error {
	if err := c.putBytes(ctx, at, b); err != nil {
		return err
	}
	stored, err := c.getSmall(ctx, at, int64(len(b)))
	differs := err == nil && !bytes.Equal(stored, b)
	if differs || errors.Is(err, fs.ErrNotExist) {
		return notStoredError(at)
	}
	return err
}

// AppendOnly returns [Config.AppendOnly].
func (c *Client) AppendOnly() bool { return c.appendOnly }

func (c *Client) removeObject(ctx context.Context, at Location) error {
	return c.removeVersion(ctx, at, "")
}

// removeVersion sends every delete. It does nothing in an append-only bucket.
func (c *Client) removeVersion(ctx context.Context, at Location, id string) error {
	if c.appendOnly {
		return nil
	}
	err := translateObjectError(ctx, "delete", at, c.s3.RemoveObject(ctx, at.Bucket, at.Key, minio.RemoveObjectOptions{VersionID: id}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if mayBeLocked(err) {
		return fmt.Errorf("%w; %s", err, appendOnlyHint)
	}
	return err
}

// Probe proves that listings of dir show its objects, by writing one and removing it.
// An endpoint that is not the bucket can return what looks like an empty listing.
func (c *Client) Probe(ctx context.Context, dir Location) error {
	if c.err != nil {
		return c.err
	}
	name := "probe-" + rand.Text()
	if err := c.putSmall(ctx, dir.join(name), []byte(name)); err != nil {
		return err
	}
	list, err := c.listObjects(ctx, dir)
	if err == nil && !slices.ContainsFunc(list, func(o object) bool { return o.name == name }) {
		err = notListedError(dir)
	}
	// The credentials may not allow deletes, which Prune reports.
	if c.removeObject(ctx, dir.join(name)) == nil && c.versioned.Load() {
		keys, _ := c.listVersions(ctx, dir.join(name))
		_ = c.removeHistory(ctx, keys[""])
	}
	return err
}
