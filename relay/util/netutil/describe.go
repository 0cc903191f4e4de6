package netutil

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
)

// DescribeError returns the cause of a failed HTTP request. It quotes neither the URL's path, which
// may be secret, nor the response.
func DescribeError(err error) error {
	if proxyErr := ProxyFailure(err); proxyErr != nil {
		return proxyErr
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("the request timed out")
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network
	}
	if certificate, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return certificate
	}
	return errors.New("the connection ended without a valid response")
}
