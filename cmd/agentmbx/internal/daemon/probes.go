package daemon

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

func (lr *liveRelay) probes() service.Probes {
	return service.Probes{Listener: lr.callSelf, Log: lr.output.writer.Check, Heartbeat: lr.callHeartbeatURL}
}

// currentSettings returns the settings with reloads applied.
func (lr *liveRelay) currentSettings() config.Settings { return *lr.current.Load() }

// callSelf makes a request on a new connection to the mail port, without a proxy.
func (lr *liveRelay) callSelf(ctx context.Context) error {
	// The certificate names the public host, and its validity has its own condition.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	_, err := callURL(ctx, transport, (&url.URL{Scheme: lr.settings.Scheme(), Host: lr.listening.String(), Path: "/healthz"}).String())
	lr.spare.releaseIfNeeded(err)
	if err == nil {
		lr.spare.confirmReserve()
	}
	return err
}

func (lr *liveRelay) callHeartbeatURL(ctx context.Context) error {
	m := lr.monitors.Load()
	if m.heartbeatURL == "" || m.rehearsal {
		return nil
	}
	body, err := callURL(ctx, netutil.Transport(&http.Transport{}), m.heartbeatURL)
	if err != nil {
		return err
	}
	return checkHeartbeatResponse(body)
}

// checkHeartbeatResponse finds the failures that heartbeat services report with status 200.
func checkHeartbeatResponse(body []byte) error {
	if string(bytes.TrimSpace(body)) == "OK (not found)" { // healthchecks.io
		return errors.New("the service has no such check")
	}
	var result struct{ OK *bool } // Uptime Kuma
	if json.Unmarshal(body, &result) == nil && result.OK != nil && !*result.OK {
		return errors.New("the service did not accept the call; the check may be paused or deleted")
	}
	return nil
}

// maxProbeResponse is how much of a response callURL reads.
const maxProbeResponse = 4 << 10

// callURL gets address, requires a 2xx status, and returns the start of the body. Its error
// quotes neither the URL, which may be secret, nor the response.
func callURL(ctx context.Context, transport *http.Transport, address string) ([]byte, error) {
	transport.DisableKeepAlives = true
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, errors.New("the URL is invalid")
	}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return nil, netutil.DescribeError(err)
	}
	defer response.Body.Close()
	if err := netutil.CheckCloudflare(response); err != nil {
		return nil, err
	}
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("it returned status %d", response.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxProbeResponse))
	if err != nil {
		return nil, netutil.DescribeError(err)
	}
	return body, nil
}
