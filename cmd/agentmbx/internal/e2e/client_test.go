package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// bareHost is a minimal host that sends signed requests to a relay.
type bareHost struct {
	*wiretest.Host
	http *http.Client
}

func newClient(name string) *bareHost {
	// A relay closes idle connections after 5 s, and a POST that meets the close is not retried.
	transport := &http.Transport{IdleConnTimeout: time.Second}
	return &bareHost{wiretest.NewHost(name), &http.Client{Timeout: 2 * time.Minute, Transport: transport}}
}

// call sends a signed request and returns the HTTP status. An error means that no complete
// response arrived.
func (c *bareHost) call(base, method, path string, in, out any) (int, error) {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return 0, err
		}
	}
	req, err := http.NewRequest(method, base+path, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	ts, sig := wire.SignHop(c.Key, method, path, body, time.Now())
	for k, v := range map[string]string{wire.HeaderHost: c.Name, wire.HeaderKey: c.Pub().String(), wire.HeaderTS: ts, wire.HeaderSig: sig} {
		req.Header.Set(k, v)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	if out != nil {
		if err := json.Unmarshal(b, out); err != nil {
			return 0, fmt.Errorf("status %d, %q: %w", resp.StatusCode, b, err)
		}
	}
	return resp.StatusCode, nil
}

// enrolment holds the HTTP statuses of the two requests that enrol a host.
type enrolment struct{ challenge, enrol int }

// tryEnrol asks for a challenge and answers it, with proof unless that is nil. It sends the
// second request even if the first is refused, so that a test can check both.
func (c *bareHost) tryEnrol(base string, proof any) (status enrolment, err error) {
	in := map[string]any{"host": c.Name, "pubkey": c.Pub()}
	var out struct{ Challenge string }
	if status.challenge, err = c.call(base, "POST", "/v1/relay/challenge", in, &out); err != nil {
		return status, err
	}
	in["owner_fp"], in["sig"] = "", c.Key.Sign(wire.EnrolPayload(out.Challenge, c.Name, c.Pub(), ""))
	if proof != nil {
		in["proof"] = proof
	}
	status.enrol, err = c.call(base, "POST", "/v1/relay/enrol", in, nil)
	return status, err
}

// enrolAt returns an error unless the relay admits the host.
func (c *bareHost) enrolAt(base string) error {
	status, err := c.tryEnrol(base, nil)
	if err != nil || status != (enrolment{http.StatusOK, http.StatusOK}) {
		return fmt.Errorf("enrol %s: got %+v, %v; want 200 for both", c.Name, status, err)
	}
	return nil
}

func (c *bareHost) enrol(t testing.TB, base string) {
	t.Helper()
	testkit.NoError(t, c.enrolAt(base))
}

// enrolInvited returns the HTTP status of an enrolment with an invite.
func (c *bareHost) enrolInvited(t testing.TB, base, token string) int {
	t.Helper()
	status, err := c.tryEnrol(base, wire.InviteProof{Token: token})
	testkit.NoError(t, err)
	return status.enrol
}

type pushTarget struct {
	Host string `json:"host_pubkey"`
	Wire string `json:"wire_b64"`
}

type pushItem struct {
	Kind    string       `json:"kind"`
	ID      string       `json:"item_id"`
	Targets []pushTarget `json:"targets"`
}

func (c *bareHost) item(to *bareHost) pushItem {
	id, w := c.Envelope(to.Host, "subject", "body")
	return pushItem{"envelope", id, []pushTarget{{to.Pub().String(), wire.EncodeBase64(w)}}}
}

type pushResult struct {
	ItemID  string `json:"item_id"`
	Status  string `json:"status"`
	Targets []struct {
		Host string `json:"host_pubkey"`
		Seq  int64  `json:"seq"`
	} `json:"targets"`
	Accept json.RawMessage `json:"accept"`
	Sig    string          `json:"sig"`
}

// push pushes items and returns the results. It verifies each accept against the relay's key.
func (c *bareHost) push(base string, relay wire.PublicKey, items ...pushItem) ([]pushResult, error) {
	var out struct{ Results []pushResult }
	code, err := c.call(base, "POST", "/v2/relay/items", map[string]any{"items": items}, &out)
	if err != nil {
		return nil, err
	}
	if code != 200 || len(out.Results) != len(items) {
		return nil, fmt.Errorf("push: status %d, %d results for %d items", code, len(out.Results), len(items))
	}
	for _, r := range out.Results {
		if strings.HasPrefix(r.Status, "rejected:") {
			continue
		}
		if _, err := wire.VerifyAccept(r.Accept, r.Sig, relay); err != nil {
			return nil, fmt.Errorf("accept of %s: %w", r.ItemID, err)
		}
	}
	return out.Results, nil
}

type pulledItem struct {
	Seq    int64  `json:"seq"`
	ID     string `json:"item_id"`
	Sender string `json:"sender_pubkey"`
	Wire   string `json:"wire_b64"`
}

type page struct {
	Epoch   string       `json:"epoch"`
	Head    int64        `json:"head_seq"`
	Items   []pulledItem `json:"items"`
	LastSeq int64        `json:"last_seq"`
	More    bool         `json:"more"`
}

func (c *bareHost) pull(base string, after int64, query string) (p page, code int, err error) {
	code, err = c.call(base, "GET", fmt.Sprintf("/v2/relay/items?after=%d%s", after, query), nil, &p)
	return p, code, err
}

func (c *bareHost) ack(base, epoch string, through int64) error {
	code, err := c.call(base, "POST", "/v2/relay/ack", map[string]any{"epoch": epoch, "through": through}, nil)
	if err == nil && code != 200 {
		err = fmt.Errorf("ack: status %d", code)
	}
	return err
}
