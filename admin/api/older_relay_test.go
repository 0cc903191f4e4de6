package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/testkit"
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
	return testkit.Must(Remote(older.URL, TokenPrefix+strings.Repeat("ab", 32), nil))
}

func TestFieldsThatARelayIsTooOldFor(t *testing.T) {
	live := func(version string) admin.Replica { return admin.Replica{Version: version, Live: true} }
	createToken := func(backups bool) func(context.Context, *Client) error {
		return func(ctx context.Context, c *Client) error {
			_, err := c.CreateToken(ctx, admin.CreateTokenAction{Backups: backups})
			return err
		}
	}
	const noBackupTokens = "this relay's version does not support tokens for backups: upgrade it to 0.11.0 or later"
	for _, tt := range []struct {
		name     string
		replicas []admin.Replica
		call     func(context.Context, *Client) error
		want     string
	}{
		{"the previous release", []admin.Replica{live("0.10.0")}, createToken(true), noBackupTokens},
		{"a version that sorts later as text", []admin.Replica{live("0.9.0")}, createToken(true), noBackupTokens},
		{"the first release", nil, createToken(true), noBackupTokens},
		{"one older replica", []admin.Replica{live("0.11.0"), live("0.10.0")}, createToken(true), noBackupTokens},
		{"an older replica that has stopped", []admin.Replica{live("0.11.0"), {Version: "0.10.0"}}, createToken(true), decoderRefusal},
		{"a pre-release with the field", []admin.Replica{live("0.11.0-rc.1")}, createToken(true), decoderRefusal},
		{"a malformed version", []admin.Replica{live("test")}, createToken(true), decoderRefusal},
		{"a request without the field", []admin.Replica{live("0.10.0")}, createToken(false), decoderRefusal},
		{"a limit on hosts", []admin.Replica{live("0.9.0")}, func(ctx context.Context, c *Client) error {
			_, err := c.SetQuota(ctx, admin.SetQuotaAction{Hosts: 5})
			return err
		}, "a limit on an account's hosts: upgrade it to 0.10.0"},
		{"a query parameter", []admin.Replica{live("0.7.0")}, func(ctx context.Context, c *Client) error {
			_, err := c.Log(ctx, admin.LogFilter{Actor: "cron"})
			return err
		}, "filtering the log by actor: upgrade it to 0.8.0"},
		{"a download", []admin.Replica{live("0.10.0")}, func(ctx context.Context, c *Client) error {
			return c.DownloadBackup(ctx, admin.DownloadAction{Offset: 1}, io.Discard)
		}, "resuming a download: upgrade it to 0.11.0"},
		{"a job's argument", []admin.Replica{live("0.7.0")}, func(ctx context.Context, c *Client) error {
			_, err := c.StartJob(ctx, jobs.Request{Job: admin.JobBackup, Args: []byte(`{"take_over":true}`)})
			return err
		}, "taking over a bucket: upgrade it to 0.8.0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := tt.call(t.Context(), newRefusingRelay(t, tt.replicas...))
			testkit.Contains(t, "the error", fmt.Sprint(err), tt.want)
			testkit.Equal(t, "its kind", admin.Kind(err), "BAD_REQUEST")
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
			c := testkit.Must(Remote(server.URL, TokenPrefix+strings.Repeat("ab", 32), nil))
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
