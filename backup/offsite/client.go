package offsite

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/outbound"
)

var (
	// ErrUnavailable is a failure that a later attempt may not have.
	ErrUnavailable = errors.New("the bucket is unavailable")
	// ErrRejected is a failure that needs other settings or permissions.
	ErrRejected = errors.New("the bucket rejected the request")
	// ErrReadOnly is the error of every write if [Config.ReadOnly] is set.
	ErrReadOnly = errors.New("MBX_BACKUP_READ_ONLY forbids writing to the bucket")
)

const (
	maxAttempts = 5 // per request, within about three seconds
	partSize    = 16 << 20
	// stallTimeout ends a connection that transfers nothing. A slow one has no limit.
	stallTimeout = time.Minute
)

// Client talks to one S3 server. It is safe for concurrent use.
type Client struct {
	s3        minio.Core
	transport *http.Transport
	stall     time.Duration
	err       error // of the configuration

	appendOnly bool
	versioned  atomic.Bool // an upload has returned a version ID

	readTimeout  time.Duration
	slowFailures *sync.Map // by Location; see readListed
	largeReads   *semaphore.Weighted
}

// NewClient makes no request. If c is invalid, Err and every request say why, so that a
// command that does not use the bucket needs no credentials.
func NewClient(c Config) *Client {
	client, err := newClient(c)
	if err != nil {
		return &Client{err: err}
	}
	return client
}

// Err returns what is wrong with the client's configuration.
func (c *Client) Err() error { return c.err }

func newClient(c Config) (*Client, error) {
	endpoint, err := c.endpointURL()
	if err := errors.Join(err, c.CredentialsErr); err != nil {
		return nil, err
	}
	usesPaths, err := c.usesPaths(endpoint)
	if err != nil {
		return nil, err
	}
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return nil, errors.New("a bucket requires credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	tlsConfig, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}
	client := &Client{stall: stallTimeout, readTimeout: readTimeout, slowFailures: new(sync.Map), largeReads: semaphore.NewWeighted(1), appendOnly: c.AppendOnly}
	client.transport = outbound.Transport(&http.Transport{
		DialContext: client.dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: 10 * time.Second,
		IdleConnTimeout: 20 * time.Second, MaxIdleConnsPerHost: maxParallelReads, DisableCompression: true,
	})
	var transport http.RoundTripper = limitedTransport{client.transport}
	if c.ReadOnly {
		transport = readOnlyTransport{transport}
	}
	options := minio.Options{
		Creds:  credentials.New(credentialProvider(c)),
		Secure: endpoint.Scheme == "https", Region: c.Region, Transport: transport, MaxRetries: maxAttempts,
		BucketLookupViaURL: func(_ url.URL, bucket string) minio.BucketLookupType { return lookupType(usesPaths(bucket)) },
	}
	diagnosing := diagnosingTransport{next: transport}
	if c.Region == "" && c.Endpoint != "" { // Amazon S3 is asked at once
		diagnosing.locator, _ = minio.New(endpoint.Host, &options) // the next call returns the same error
	}
	options.Transport = diagnosing
	if client.s3.Client, err = minio.New(endpoint.Host, &options); err != nil {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL is invalid: %w", err)
	}
	return client, nil
}

// readOnlyTransport refuses writes below the S3 library, so that no code path can send one.
type readOnlyTransport struct{ next http.RoundTripper }

func (t readOnlyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return t.next.RoundTrip(r)
	}
	if r.Body != nil {
		return nil, errors.Join(ErrReadOnly, r.Body.Close())
	}
	return nil, ErrReadOnly
}

func (c *Client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return stallConn{conn, c.stall}, nil
}

// stallConn fails when neither direction makes progress.
type stallConn struct {
	net.Conn
	timeout time.Duration
}

func (c stallConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout)) // a closed connection fails below
	return c.Conn.Read(p)
}

func (c stallConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(p)
}

// translateError classifies the error of a request and adds the next step. A missing object
// is fs.ErrNotExist; a missing bucket is not.
func translateError(ctx context.Context, op string, at Location, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("%s %s: %w", op, at, ctx.Err())
	}
	var response minio.ErrorResponse
	var request *url.Error
	var certificate *tls.CertificateVerificationError
	var dns *net.DNSError
	kind, cause := ErrUnavailable, err.Error()
	proxyErr := outbound.Failure(err)
	switch {
	case errors.Is(err, ErrReadOnly):
		return fmt.Errorf("%s %s: %w", op, at, ErrReadOnly)
	case proxyErr != nil:
		cause = proxyErr.Error()
	case errors.As(err, &response) && response.Code == minio.NoSuchKey:
		return fmt.Errorf("%s %s: %w", op, at, fs.ErrNotExist)
	case errors.As(err, &response):
		cause = fmt.Sprintf("HTTP %d, %.60q: %.200q", response.StatusCode, response.Code, response.Message)
		if s := response.StatusCode; s >= 300 && s < 500 && s != http.StatusRequestTimeout && s != http.StatusTooManyRequests && response.Code != "RequestTimeout" {
			kind = ErrRejected
			cause += "; " + nextStep(response)
		}
	case ctx.Err() != nil:
		cause = "timed out"
	case errors.As(err, &dns) && dns.IsNotFound:
		cause = dns.Error() + "; check AWS_ENDPOINT_URL, or set AWS_S3_URL_STYLE=path"
	case errors.As(err, &certificate):
		cause = certificate.Error() + "; check AWS_ENDPOINT_URL and this machine's clock, or set AWS_CA_BUNDLE to the certificate of a private CA"
	case errors.As(err, &request):
		cause = request.Err.Error()
	}
	return fmt.Errorf("%s %s: %w: %.1000s", op, at, kind, cause)
}

// nextStep says what to do about a rejected request.
func nextStep(e minio.ErrorResponse) string {
	switch {
	case e.Code == minio.InvalidRegion && regionName.MatchString(e.Region):
		return "set AWS_REGION=" + e.Region + ", and check that any AWS_ENDPOINT_URL belongs to that region"
	case e.Code == codeSkew:
		return "correct this machine's clock"
	case e.Code == "InvalidObjectState":
		return "restore the object from its archive storage class"
	case strings.HasPrefix(e.Code, "KMS."):
		return "check the object's KMS key"
	}
	return "check the bucket name, AWS_ENDPOINT_URL, AWS_REGION, AWS_S3_URL_STYLE and the credentials"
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
	return c.listAfter(ctx, dir, "")
}

// listAfter is listObjects for the names that sort after the given one.
func (c *Client) listAfter(ctx context.Context, dir Location, after string) (list []object, err error) {
	if c.err != nil {
		return nil, c.err
	}
	prefix := dir.join("").Key
	if after != "" {
		after = prefix + after
	}
	for o := range c.s3.ListObjectsIter(withListing(ctx), dir.Bucket, minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, MaxKeys: pageEntries, FetchOwner: new(false)}) {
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
	var offset int64
	for failures := 1; ; failures++ {
		var o minio.GetObjectOptions
		if offset > 0 {
			_ = o.SetRange(offset, 0) // the range is valid
		}
		body, _, header, err := c.s3.GetObject(withObjectLimit(ctx, limit+1), at.Bucket, at.Key, o)
		if err != nil {
			return translateError(ctx, "download", at, err)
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
