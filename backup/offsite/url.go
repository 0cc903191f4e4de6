package offsite

import (
	"errors"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Location is a bucket and a key or key prefix in it.
type Location struct {
	Bucket string
	Key    string // without a leading or trailing slash
}

// IsURL reports whether s is meant as an s3:// URL rather than a path.
func IsURL(s string) bool { return len(s) >= 5 && strings.EqualFold(s[:5], "s3://") }

// ParseURL parses s3://BUCKET/KEY. The key is literal, as in the AWS CLI. Errors do
// not repeat the input, which may contain credentials.
func ParseURL(s string) (Location, error) {
	if !IsURL(s) {
		return Location{}, errors.New("expected s3://BUCKET/PREFIX; the server's address goes in AWS_ENDPOINT_URL")
	}
	bucket, key, _ := strings.Cut(s[len("s3://"):], "/")
	parts := strings.FieldsFunc(key, func(r rune) bool { return r == '/' })
	l := Location{bucket, strings.Join(parts, "/")}
	switch {
	case strings.ContainsAny(s, "@?#") || strings.Contains(bucket, ":"):
		return Location{}, errors.New("expected only s3://BUCKET/PREFIX; the server and credentials go in the AWS_ variables")
	case strings.Contains(s, "${"):
		return Location{}, errors.New("the URL contains a variable reference that was not replaced")
	case s3utils.CheckValidBucketName(bucket) != nil:
		return Location{}, errors.New("expected s3://BUCKET/PREFIX, with a bucket name of 3 to 63 letters, digits, dots and hyphens")
	case slices.Contains(parts, ".") || slices.Contains(parts, "..") || len(l.Key) > 800 || s3utils.CheckValidObjectNamePrefix(l.Key) != nil ||
		strings.ContainsFunc(l.Key, func(r rune) bool { return r < ' ' || r == '\\' || r == 0x7f }):
		return Location{}, errors.New("the prefix must be at most 800 bytes, without control characters, backslashes, or . and .. as folder names")
	}
	return l, nil
}

func (l Location) String() string { return strings.TrimSuffix("s3://"+l.Bucket+"/"+l.Key, "/") }

func (l Location) join(name string) Location {
	return Location{l.Bucket, strings.TrimPrefix(l.Key+"/"+name, "/")}
}

// split returns the parent and the last element of the key.
func (l Location) split() (Location, string) {
	i := strings.LastIndexByte(l.Key, '/')
	return Location{l.Bucket, l.Key[:max(i, 0)]}, l.Key[i+1:]
}
