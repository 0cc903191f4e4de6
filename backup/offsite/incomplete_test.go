package offsite

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

func TestIncompleteDownloadIsNotDamage(t *testing.T) {
	r := newRig(t)
	b, data := r.upload(5000)
	for name, respond := range map[string]func(http.ResponseWriter){
		"404 from a proxy": func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotFound) },
		"ends early without an error": func(w http.ResponseWriter) {
			w.Header().Set("Last-Modified", "Mon, 30 Nov 2026 03:17:00 GMT")
			w.Header().Set("Content-Length", strconv.Itoa(len(data)/2))
			_, _ = w.Write(data[:len(data)/2])
		},
		"403": func(w http.ResponseWriter) { s3test.Fail(w, http.StatusForbidden, "AccessDenied") },
	} {
		r.server.SetFault(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
			if strings.HasSuffix(req.URL.Path, b.Name) {
				respond(w)
				return
			}
			next.ServeHTTP(w, req)
		})
		if err := r.Download(t.Context(), b, io.Discard, nil); err == nil || errors.Is(err, backup.ErrBad) {
			t.Errorf("%s: got %v; want an error of the bucket", name, err)
		}
		report, err := r.Verify(t.Context(), b, backup.Want{Scratch: t.TempDir()})
		if err := r.Mark(t.Context(), r.key, b, report, err); err != nil {
			t.Fatal(err)
		}
		r.wantVerified(b.Receipt.N)
	}
}
