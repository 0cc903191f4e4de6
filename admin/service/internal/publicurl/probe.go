package publicurl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	probeTimeout = 10 * time.Second
	maxResponse  = 64 << 10
)

// errBusy means that a relay turned the request away because of load, which says nothing about
// the URL. Hosts can cause that.
var errBusy = errors.New("the relay is busy")

// Target is a relay and its public URL.
type Target struct {
	URL string
	Key wire.PublicKey
	// Epoch returns the store's epoch, which differs in a restored copy.
	Epoch func(context.Context) (string, error)
}

// Probe returns nil if the relay responds at its URL, on a new connection. Like a host, it
// follows no redirect.
func (t Target) Probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	before, _ := t.Epoch(ctx) // if it fails, only the second read counts
	epoch, err := t.fetchEpoch(ctx)
	if err != nil || epoch == before {
		return err
	}
	after, err := t.Epoch(ctx) // it may have been rotated meanwhile
	if err != nil || epoch == after {
		return err
	}
	return errors.New("it reaches a copy of this relay, with the same key but another epoch")
}

func (t Target) fetchEpoch(ctx context.Context) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, t.URL+"/v2/relay/info", nil)
	if err != nil {
		return "", err
	}
	request.Header.Set("User-Agent", "agentmbx") // a host's, so that the same firewall rules apply
	response, err := netutil.Transport(&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", netutil.DescribeError(err)
	}
	defer response.Body.Close()
	if err := netutil.CheckCloudflare(response); err != nil {
		return "", err
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponse))
	if err != nil {
		return "", netutil.DescribeError(err)
	}
	return t.parseResponse(response.StatusCode, body)
}

// parseResponse quotes nothing of the body in its errors, because anyone may have sent it.
func (t Target) parseResponse(status int, body []byte) (epoch string, err error) {
	var info struct {
		Key   string `json:"relay_pubkey"`
		Epoch string `json:"epoch"`
		Code  string `json:"code"` // of a relay's error
	}
	isJSON := json.Unmarshal(body, &info) == nil
	rateLimited := status == http.StatusTooManyRequests && info.Code != ""
	if rateLimited || info.Code == "BUSY" {
		return "", errBusy
	}
	if status != http.StatusOK {
		return "", fmt.Errorf("it returned status %d", status)
	}
	key, err := wire.ParsePublicKey(info.Key)
	if !isJSON || err != nil {
		return "", errors.New("it reaches a server that is not a relay")
	}
	if key != t.Key {
		return "", fmt.Errorf("it reaches another relay, with the key %s", key.Fingerprint())
	}
	return info.Epoch, nil
}
