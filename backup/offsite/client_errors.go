package offsite

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

var (
	// ErrUnavailable is a failure that a later attempt may not have.
	ErrUnavailable = errors.New("the bucket is unavailable")
	// ErrRejected is a failure that needs other settings or permissions.
	ErrRejected = errors.New("the bucket rejected the request")
	// ErrReadOnly is the error of every write if [Config.ReadOnly] is set.
	ErrReadOnly = errors.New("MBX_BACKUP_READ_ONLY forbids writing to the bucket")
	// ErrFull is an [ErrRejected] whose code says that the bucket has no space.
	ErrFull error = &narrowerError{"the bucket is full", ErrRejected}

	// errServerFailed is an ErrUnavailable for a response with a status of 500 or above.
	errServerFailed error = &narrowerError{ErrUnavailable.Error(), ErrUnavailable}
)

// narrowerError is a kind of failure that is a special case of another.
type narrowerError struct {
	text   string
	parent error
}

func (e *narrowerError) Error() string { return e.text }
func (e *narrowerError) Unwrap() error { return e.parent }

// fullCodes are the codes with which providers report a full bucket. S3 itself defines none.
var fullCodes = []string{
	"XMinioAdminBucketQuotaExceeded", "XMinioStorageFull", // MinIO
	"QuotaExceeded",                        // Ceph and others
	"cap_exceeded", "storage_cap_exceeded", // Backblaze
}

// MayBeFull reports whether the server refused a request. Some providers give a full bucket no code of its own.
func MayBeFull(err error) bool { return errors.Is(err, ErrRejected) || errors.Is(err, errServerFailed) }

// mayBeLocked reports whether a delete or an overwrite was refused for a reason other than space.
func mayBeLocked(err error) bool { return errors.Is(err, ErrRejected) && !errors.Is(err, ErrFull) }

// translateObjectError is translateError for a request about an object that may not exist. A
// missing object is fs.ErrNotExist; a missing bucket is not.
func translateObjectError(ctx context.Context, op string, at Location, err error) error {
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok && response.Code == minio.NoSuchKey {
		return fmt.Errorf("%s %s: %w", op, at, fs.ErrNotExist)
	}
	return translateError(ctx, op, at, err)
}

// translateError classifies the error of a request and adds the next step. The result is never
// fs.ErrNotExist.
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
	proxyErr := netutil.ProxyFailure(err)
	switch {
	case errors.Is(err, ErrReadOnly):
		return fmt.Errorf("%s %s: %w", op, at, ErrReadOnly)
	case proxyErr != nil:
		cause = proxyErr.Error()
	case errors.As(err, &response):
		cause = fmt.Sprintf("HTTP %d, %.60q: %.200q", response.StatusCode, response.Code, response.Message)
		switch s := response.StatusCode; {
		case s == http.StatusInsufficientStorage, slices.Contains(fullCodes, response.Code):
			kind = ErrFull
			cause += "; raise the bucket's quota, or free space in it"
		case s >= 500:
			kind = errServerFailed
		case s >= 300 && s != http.StatusRequestTimeout && s != http.StatusTooManyRequests && response.Code != "RequestTimeout":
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
	case e.Code == minio.InvalidRegion && regionName().MatchString(e.Region):
		return "set AWS_REGION=" + e.Region + ", and check that any AWS_ENDPOINT_URL belongs to that region"
	case e.Code == minio.NoSuchKey: // the server took the bucket in the path for an object
		return "if the host name in AWS_ENDPOINT_URL includes the bucket's name, remove that part; otherwise check AWS_S3_URL_STYLE"
	case e.Code == codeSkew:
		return "correct this machine's clock"
	case e.Code == "InvalidObjectState":
		return "restore the object from its archive storage class"
	case strings.HasPrefix(e.Code, "KMS."):
		return "check the object's KMS key"
	}
	return "check the bucket name, AWS_ENDPOINT_URL, AWS_REGION, AWS_S3_URL_STYLE and the credentials"
}

func notStoredError(at Location) error {
	return fmt.Errorf("upload %s: %w: the server accepted the object, but does not return the same bytes", at, ErrUnavailable)
}

func notListedError(dir Location) error {
	return fmt.Errorf("list %s: %w: a new object is missing from the listing; check AWS_ENDPOINT_URL and AWS_S3_URL_STYLE", dir, ErrUnavailable)
}
