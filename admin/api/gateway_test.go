package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Every kind of call describes a gateway's response, without its links and without an error kind.
func TestGatewayIsDescribed(t *testing.T) {
	t.Parallel()
	const page = "\n<!DOCTYPE html><a href=/secret>Sign in</a>"
	for _, tt := range []struct {
		name           string
		status         int
		location, body string
		want           string
	}{
		{"redirect", 302, "https://me:secret@login.example/secret?secret#secret", page, "302, a redirect to login.example: "},
		{"redirect that keeps the method", 308, "https://login.example:8443/secret", "", "308, a redirect to login.example:8443: "},
		{"redirect on the same host", 303, "/secret", "", "303, a redirect to 127.0.0.1:"},
		{"malformed redirect", 302, "https://login.example/%zz?secret", "", "302, a redirect to another address: "},
		{"sign-in page", 200, "", page, "a gateway's sign-in page"},
		{"401", 401, "", page, "refused the request with 401 Unauthorized, or hid the admin API's refusal"},
		{"403 in JSON", 403, "", `{"error":"see /secret","code":"forbidden"}`, "refused the request with 403 Forbidden"},
		{"captive portal", 511, "", page, "refused the request with 511"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				if tt.location != "" {
					w.Header().Set("Location", tt.location)
				}
				w.WriteHeader(tt.status)
				fmt.Fprint(w, tt.body)
			}))
			defer s.Close()
			c := remote(t, s.URL, fullToken)
			var saved bytes.Buffer
			_, readErr := c.Status(t.Context())
			_, changeErr := c.RotateEpoch(t.Context(), admin.Action{Actor: "me"})
			_, uploadErr := c.WriteUpload(t.Context(), admin.UploadPart{ID: "1", Bytes: 4}, strings.NewReader("part"))
			downloadErr := c.DownloadBackup(t.Context(), admin.DownloadAction{Name: "latest"}, &saved)
			for call, err := range map[string]error{"read": readErr, "change": changeErr, "upload": uploadErr, "download": downloadErr} {
				testkit.Contains(t, call, fmt.Sprint(err), tt.want)
				if strings.Contains(fmt.Sprint(err), "secret") || admin.Kind(err) != "" || errors.Is(err, ErrNotRunning) {
					t.Errorf("%s: got %v of kind %q; want no link and no kind", call, err, admin.Kind(err))
				}
			}
			testkit.Equal(t, "the download", saved.String(), "")
		})
	}
}
