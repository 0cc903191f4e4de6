package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/outbound"
)

func (lr *liveRelay) probes() admin.Probes {
	return admin.Probes{Listener: lr.callSelf, Log: lr.output.writer.Check, Heartbeat: lr.callHeartbeatURL}
}

// currentSettings returns the settings with reloads applied.
func (lr *liveRelay) currentSettings() config.Settings { return *lr.current.Load() }

// callSelf makes a request on a new connection to the mail port, without a proxy.
func (lr *liveRelay) callSelf(ctx context.Context) error {
	// The certificate names the public host, and its validity has its own condition.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	err := callURL(ctx, transport, (&url.URL{Scheme: lr.settings.Scheme(), Host: lr.listening.String(), Path: "/healthz"}).String())
	lr.spare.releaseIfNeeded(err)
	return err
}

func (lr *liveRelay) callHeartbeatURL(ctx context.Context) error {
	if address := lr.currentSettings().HeartbeatURL; address != "" {
		return callURL(ctx, outbound.Transport(&http.Transport{}), address)
	}
	return nil
}

// callURL gets address and requires a 2xx status. Its error quotes neither the URL, which may
// be secret, nor the response.
func callURL(ctx context.Context, transport *http.Transport, address string) error {
	transport.DisableKeepAlives = true
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return errors.New("the URL is invalid")
	}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return describeCallError(err)
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("it returned status %d", response.StatusCode)
	}
	return nil
}

func describeCallError(err error) error {
	if proxyErr := outbound.Failure(err); proxyErr != nil {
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
