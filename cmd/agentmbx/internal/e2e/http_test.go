package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// tryGet returns the response to a GET. An error means that no complete response arrived.
func tryGet(url string) (status int, body string, err error) {
	resp, err := (&http.Client{Timeout: time.Minute}).Get(url)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, "", err
	}
	return resp.StatusCode, string(b), nil
}

// get is like tryGet, but ends the test on an error.
func get(t testing.TB, url string) (status int, body string) {
	t.Helper()
	status, body, err := tryGet(url)
	testkit.NoError(t, err)
	return status, body
}

// getJSON is like get, but decodes the body into out.
func getJSON(t testing.TB, url string, out any) (status int) {
	t.Helper()
	status, body := get(t, url)
	testkit.Succeeds(t, "decode "+body, json.Unmarshal([]byte(body), out))
	return status
}

// scrape returns the body of a GET, whatever its status.
func scrape(t testing.TB, url string) string {
	t.Helper()
	_, body := get(t, url)
	return body
}

// statusOf returns the status of a GET, or 0 if there is no response.
func statusOf(url string) int {
	status, _, _ := tryGet(url)
	return status
}

// readyzText returns the body of /readyz, or "" if there is no response.
func readyzText(base string) string {
	_, body, _ := tryGet(base + "/readyz")
	return body
}

// readiness returns the status of /readyz and the problems that it lists.
func readiness(t testing.TB, base string) (status int, problems []string) {
	t.Helper()
	var doc struct{ Problems []string }
	status = getJSON(t, base+"/readyz", &doc)
	return status, doc.Problems
}

// infoEpoch asks the relay for its epoch.
func infoEpoch(t testing.TB, base string) string {
	t.Helper()
	var info struct{ Epoch string }
	getJSON(t, base+"/v2/relay/info", &info)
	return info.Epoch
}

// relayKey asks the relay for its key.
func relayKey(t testing.TB, base string) wire.PublicKey {
	t.Helper()
	var info struct {
		Key wire.PublicKey `json:"relay_pubkey"`
	}
	getJSON(t, base+"/v2/relay/info", &info)
	return info.Key
}
