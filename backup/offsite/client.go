package offsite

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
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

	readTimeout  func(Location) time.Duration // by object, so that a test can shorten one
	slowFailures sync.Map                     // by Location; see readListed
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
	client := &Client{stall: stallTimeout, largeReads: semaphore.NewWeighted(1), appendOnly: c.AppendOnly}
	client.readTimeout = func(Location) time.Duration { return readTimeout }
	client.transport = netutil.Transport(&http.Transport{
		DialContext: client.dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: 10 * time.Second,
		IdleConnTimeout: 20 * time.Second, MaxIdleConnsPerHost: maxSegmentReads, DisableCompression: true,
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
