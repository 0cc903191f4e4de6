package s3test

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"sync"

	"github.com/minio/minio-go/v7"
)

// Size returns the bytes of all objects.
func (s *Server) Size() (bytes int64) {
	s.t.Helper()
	bytes, err := s.measure(context.Background())
	s.check(err)
	return bytes
}

func (s *Server) measure(ctx context.Context) (bytes int64, err error) {
	for o := range s.S3.ListObjectsIter(ctx, Bucket, minio.ListObjectsOptions{Recursive: true}) {
		bytes, err = bytes+o.Size, cmp.Or(err, o.Err)
	}
	return bytes, err
}

// Quota returns a Fault that refuses an upload which would take Size beyond limit, as MinIO's hard quota does.
func (s *Server) Quota(limit int64) Fault {
	var uploading sync.Mutex
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodPut {
			next.ServeHTTP(w, r)
			return
		}
		uploading.Lock()
		defer uploading.Unlock()
		size, err := strconv.ParseInt(r.Header.Get("X-Amz-Decoded-Content-Length"), 10, 64)
		if err != nil { // the body is not in signed chunks
			size = r.ContentLength
		}
		switch used, err := s.measure(r.Context()); {
		case err != nil:
			Down(w, r, next)
		case used+size > limit:
			Fail(w, http.StatusBadRequest, "XMinioAdminBucketQuotaExceeded")
		default:
			next.ServeHTTP(w, r)
		}
	}
}
