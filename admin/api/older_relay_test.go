package api

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const decoderRefusal = "bad request: the words of a decoder"

// newRefusingRelay returns the client of a relay that lists these replicas, and refuses every
// other request as bad. Without any, it lacks the call that lists them.
func newRefusingRelay(t *testing.T, list ...admin.Replica) *Client {
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != replicas.path:
			writeJSON(w, http.StatusBadRequest, errorResponse{Error: decoderRefusal, Code: "BAD_REQUEST"})
		case list == nil:
			writeJSON(w, http.StatusNotFound, errorResponse{Error: "no such call"})
		default:
			writeJSON(w, http.StatusOK, list)
		}
	}))
	t.Cleanup(older.Close)
	return testkit.Must(Remote(older.URL, admin.TokenPrefix+strings.Repeat("ab", 32), nil))
}

func TestBadRequestNamesAnOlderRelay(t *testing.T) {
	live := func(version string) admin.Replica { return admin.Replica{Version: version, Live: true} }
	const hint = "; if the request is right, upgrade the relay from 0.12.0 to " + lastAddedField
	for _, tt := range []struct {
		name     string
		replicas []admin.Replica
		hint     string
	}{
		{"the previous release", []admin.Replica{live("0.12.0")}, hint},
		{"one older replica", []admin.Replica{live(lastAddedField), live("0.12.0")}, hint},
		{"a version that sorts earlier as text", []admin.Replica{live("0.100.0")}, ""},
		{"an older replica that has stopped", []admin.Replica{live(lastAddedField), {Version: "0.12.0"}}, ""},
		{"a pre-release", []admin.Replica{live(lastAddedField + "-rc.1")}, ""},
		{"a malformed version", []admin.Replica{live("test")}, ""},
		{"no list of replicas", nil, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newRefusingRelay(t, tt.replicas...)
			_, callErr := c.CreateToken(t.Context(), admin.CreateTokenAction{})
			for _, err := range []error{callErr, c.DownloadBackup(t.Context(), admin.DownloadAction{}, io.Discard)} {
				testkit.Equal(t, "the error", fmt.Sprint(err), decoderRefusal+tt.hint)
				testkit.Equal(t, "its kind", admin.Kind(err), "BAD_REQUEST")
			}
		})
	}
}

// Without its field, a renewal would end the token's descendants at a newer replica.
func TestRenewalOmitsItsFieldOnlyIfEveryReplicaIsOlder(t *testing.T) {
	older, newer := admin.Replica{Version: "0.12.0", Live: true}, admin.Replica{Version: "0.13.0", Live: true}
	for _, tt := range []struct {
		name     string
		replicas []admin.Replica
		stolen   bool
		omits    bool
	}{
		{"an older relay", []admin.Replica{older}, false, true},
		{"a newer replica that has stopped", []admin.Replica{older, {Version: "0.13.0"}}, false, true},
		{"a rolling upgrade", []admin.Replica{older, newer}, false, false},
		{"a malformed version", []admin.Replica{older, {Version: "test", Live: true}}, false, false},
		{"no replica is listed", []admin.Replica{}, false, false},
		{"a stolen token", []admin.Replica{older}, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Path == replicas.path:
					writeJSON(w, http.StatusOK, tt.replicas)
				case strings.Contains(string(testkit.Must(io.ReadAll(r.Body))), "keep_descendants"):
					writeJSON(w, http.StatusBadRequest, errorResponse{Error: decoderRefusal, Code: "BAD_REQUEST"})
				default:
					writeJSON(w, http.StatusOK, admin.TokenResult{Changed: true})
				}
			}))
			defer server.Close()
			c := testkit.Must(Remote(server.URL, admin.TokenPrefix+strings.Repeat("ab", 32), nil))
			r, err := c.RevokeToken(t.Context(), admin.RevokeTokenAction{Name: "old", KeepDescendants: true, Stolen: tt.stolen})
			testkit.Equal(t, "revoked", r.Changed, tt.omits)
			testkit.Equal(t, "refused", err != nil, !tt.omits)
		})
	}
}

func TestRouteThatARelayIsTooOldFor(t *testing.T) {
	_, err := newRefusingRelay(t).Replicas(t.Context())
	testkit.Contains(t, "the error", fmt.Sprint(err), "this relay's version does not support this feature: upgrade it")
	testkit.Equal(t, "its kind", admin.Kind(err), "")
}
