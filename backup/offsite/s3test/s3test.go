// Package s3test runs an S3 server on loopback for tests, behind a proxy that can
// inject faults.
//
// The server is gofakes3. If MBX_TEST_MINIO names a MinIO program, it is that instead.
// A MinIO serves one test at a time, and stops when the test binary ends, even if that is killed.
package s3test

import (
	"bytes"
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The server's bucket and credentials.
const (
	Bucket          = "relay-backups"
	Region          = "auto"
	AccessKeyID     = "test-access-key"
	SecretAccessKey = "test-secret-do-not-print"
)

// Fault handles a request in place of the server, or passes it to next.
type Fault func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Server is an S3 server with one empty bucket. Its methods bypass the fault.
type Server struct {
	URL string // of the proxy
	S3  minio.Core

	t     testing.TB
	fault atomic.Pointer[Fault]
	// interrupted means that the proxy got no response to a write, which may still take effect.
	interrupted atomic.Bool
}

// Start returns a server that only this test uses, until it ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s := &Server{t: t}
	var address string
	if program := os.Getenv("MBX_TEST_MINIO"); program != "" {
		address = s.borrowMinIO(program)
	} else {
		fake := httptest.NewServer(checkAccessKey(gofakes3.New(s3mem.New()).Server()))
		t.Cleanup(fake.Close)
		address = fake.Listener.Addr().String()
	}
	var err error
	s.S3.Client, err = minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(AccessKeyID, SecretAccessKey, ""), Region: Region})
	s.check(err)
	s.check(s.S3.MakeBucket(context.Background(), Bucket, minio.MakeBucketOptions{Region: Region}))

	next := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	next.ErrorLog = log.New(io.Discard, "", 0)
	next.ErrorHandler = func(w http.ResponseWriter, r *http.Request, _ error) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			s.interrupted.Store(true)
		}
		w.WriteHeader(http.StatusBadGateway)
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fault := s.fault.Load(); fault != nil && *fault != nil {
			(*fault)(w, r, next)
			return
		}
		next.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		proxy.CloseClientConnections()
		proxy.Close()
	})
	s.URL = proxy.URL
	return s
}

// checkAccessKey adds the least of authentication, which gofakes3 lacks.
func checkAccessKey(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !bytes.Contains([]byte(r.Header.Get("Authorization")), []byte("Credential="+AccessKeyID+"/")) {
			Fail(w, http.StatusForbidden, "InvalidAccessKeyId")
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("S3 server: %v", err)
	}
}

// Env returns the variables that point a relay to the server.
func (s *Server) Env() []string {
	return []string{"AWS_ENDPOINT_URL=" + s.URL, "AWS_DEFAULT_REGION=" + Region, "AWS_S3_URL_STYLE=path",
		"AWS_ACCESS_KEY_ID=" + AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + SecretAccessKey}
}

// SetFault applies f to later requests; nil ends the fault.
func (s *Server) SetFault(f Fault) { s.fault.Store(&f) }

// Fail sends an S3 error.
func Fail(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code><Message>injected by the test</Message></Error>")
}

// Down is a Fault that responds to every request with 503.
func Down(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	Fail(w, http.StatusServiceUnavailable, "ServiceUnavailable")
}

// Keys lists the bucket's keys.
func (s *Server) Keys() (keys []string) {
	s.t.Helper()
	for o := range s.S3.ListObjectsIter(context.Background(), Bucket, minio.ListObjectsOptions{Recursive: true}) {
		s.check(o.Err)
		keys = append(keys, o.Key)
	}
	return keys
}

// Uploads lists the keys of unfinished multipart uploads.
func (s *Server) Uploads() (keys []string) {
	s.t.Helper()
	for u := range s.S3.ListIncompleteUploads(context.Background(), Bucket, "", true) {
		if minio.ToErrorResponse(u.Err).Code != minio.NoSuchUpload { // gofakes3, before the first upload
			s.check(u.Err)
			keys = append(keys, u.Key)
		}
	}
	return keys
}

// Get returns an object.
func (s *Server) Get(key string) []byte {
	s.t.Helper()
	body, _, _, err := s.S3.GetObject(context.Background(), Bucket, key, minio.GetObjectOptions{})
	s.check(err)
	defer body.Close()
	b, err := io.ReadAll(body)
	s.check(err)
	return b
}

// Put writes an object.
func (s *Server) Put(key string, b []byte) {
	s.t.Helper()
	_, err := s.S3.PutObject(context.Background(), Bucket, key, bytes.NewReader(b), int64(len(b)), "", "", minio.PutObjectOptions{DisableContentSha256: true})
	s.check(err)
}

// Delete removes an object.
func (s *Server) Delete(key string) {
	s.t.Helper()
	s.check(s.S3.RemoveObject(context.Background(), Bucket, key, minio.RemoveObjectOptions{}))
}
