package offsite

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Config holds the values of the AWS_ variables, MBX_BACKUP_READ_ONLY and MBX_BACKUP_APPEND_ONLY.
type Config struct {
	Endpoint        string // "" is Amazon S3
	Region          string // "" discovers it
	URLStyle        string // path, virtual, or "" to choose by the endpoint
	AccessKeyID     string
	SecretAccessKey string
	SessionToken    string
	ReadOnly        bool      // every write fails with ErrReadOnly, and is not sent
	AppendOnly      bool      // no object is deleted
	CABundle        string    // PEM file with more certificate authorities to trust
	Refresher       Refresher // nil if the credentials never change
	CredentialsErr  error     // why the credentials could not be read; every request fails with it
}

// Refresher supplies credentials that rotate. It must be safe for concurrent use.
type Refresher interface {
	// Refresh returns c with the current credentials. It is called before each request.
	Refresh(c Config) Config
}

// credentialProvider gives the S3 library the current credentials of a Config.
type credentialProvider Config

func (p credentialProvider) IsExpired() bool { return p.Refresher != nil }

func (p credentialProvider) Retrieve() (credentials.Value, error) {
	c := Config(p)
	if c.Refresher != nil {
		c = c.Refresher.Refresh(c)
	}
	return credentials.Value{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.SecretAccessKey, SessionToken: c.SessionToken, SignerType: credentials.SignatureV4}, nil
}

func (p credentialProvider) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return p.Retrieve()
}

// endpointURL returns the server's URL.
func (c Config) endpointURL() (*url.URL, error) {
	s := c.Endpoint
	switch {
	case s == "" && strings.EqualFold(c.Region, "auto"):
		return nil, errors.New("AWS_ENDPOINT_URL is not set, and Amazon S3 has no region auto: set it to your provider's endpoint")
	case s == "":
		s = "https://s3.amazonaws.com"
	case !strings.Contains(s, "://"):
		s = "https://" + s
	}
	u, err := url.Parse(s)
	if err != nil || !isServerURL(u) {
		return nil, errors.New("AWS_ENDPOINT_URL is invalid: expected https://HOST[:PORT], without credentials or a query")
	}
	if strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("AWS_ENDPOINT_URL has a path, which is not supported: if that is a bucket name, move it to MBX_BACKUP_URL; " +
			"if the provider requires it, as Supabase Storage does, use another provider")
	}
	return u, nil
}

// isServerURL reports whether u names an HTTP or HTTPS server, without credentials or a query.
func isServerURL(u *url.URL) bool {
	if u.Scheme != "https" && u.Scheme != "http" {
		return false
	}
	return u.Hostname() != "" && u.User == nil && u.RawQuery == ""
}

// usesPaths reports whether a bucket is named in the URL's path instead of its host.
func (c Config) usesPaths(endpoint *url.URL) (func(bucket string) bool, error) {
	_, err := netip.ParseAddr(endpoint.Hostname())
	isIP := err == nil // an address has no subdomains
	switch style := strings.ToLower(c.URLStyle); {
	case strings.HasPrefix(style, "path"):
		return func(string) bool { return true }, nil
	case strings.HasPrefix(style, "virtual"):
		return func(string) bool { return isIP }, nil
	case style == "" || style == "auto":
		// A wildcard certificate does not cover a bucket name with dots.
		return func(bucket string) bool {
			return isIP || !strings.Contains(endpoint.Hostname(), ".") || strings.Contains(bucket, ".")
		}, nil
	}
	return nil, fmt.Errorf("AWS_S3_URL_STYLE is %.40q: use path or virtual", c.URLStyle)
}

func lookupType(paths bool) minio.BucketLookupType {
	if paths {
		return minio.BucketLookupPath
	}
	return minio.BucketLookupDNS
}

// tlsConfig trusts CABundle as well as the system's authorities, because the variable may be
// meant for another program. It returns nil without a bundle.
func (c Config) tlsConfig() (*tls.Config, error) {
	if c.CABundle == "" {
		return nil, nil
	}
	pem, err := safefile.Read(c.CABundle, maxBundle)
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}
	roots, _ := x509.SystemCertPool() // the bundle is enough without them
	roots = cmp.Or(roots, x509.NewCertPool())
	if !roots.AppendCertsFromPEM(bytes.ReplaceAll(input.Text(pem), []byte("\r"), []byte("\n"))) {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %s has no valid certificate: expected PEM, starting with -----BEGIN CERTIFICATE-----", c.CABundle)
	}
	return &tls.Config{RootCAs: roots}, nil
}
