package e2e

//test:file bucket

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// relayResponse returns the relay's whole response to q.
func relayResponse(q *http.Request, next http.Handler) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	next.ServeHTTP(response, q)
	return response
}

// endAfter passes on n bytes and ends the response as if it were complete. It drops
// Content-Length, which a relay of 0.11.0 does not send.
func endAfter(n int) s3test.Fault {
	return func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		response := relayResponse(q, next)
		w.WriteHeader(response.Code)
		_ = http.NewResponseController(w).Flush()
		_, _ = w.Write(response.Body.Next(n))
	}
}

// resetAfter is like endAfter, but breaks the connection.
func resetAfter(n int) s3test.Fault {
	return func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		endAfter(n)(w, q, next)
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
}

func respondWith(status int) s3test.Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { w.WriteHeader(status) }
}

// inTurn gives each request the next fault, and repeats the last.
func inTurn(faults ...s3test.Fault) s3test.Fault {
	var requests atomic.Int32
	return func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		faults[min(int(requests.Add(1)), len(faults))-1](w, q, next)
	}
}

const wholeResponse = 1 << 30

//test:slow
func TestDownloadContinuesAfterAnEarlyEnd(t *testing.T) {
	r := newFetchRelay(t)
	m, _ := r.backup()
	part := int(m.Bytes)/3 + 1
	for name, faults := range map[string][]s3test.Fault{
		"repeated early ends":         {endAfter(part)},
		"many small parts":            append(slices.Repeat([]s3test.Fault{endAfter(32 << 10)}, 8), endAfter(wholeResponse)),
		"an empty response":           {endAfter(0), endAfter(wholeResponse)},
		"before the last byte":        {endAfter(int(m.Bytes) - 1)},
		"a reset after the last byte": {resetAfter(wholeResponse)},
		"one fault after another": {endAfter(part), respondWith(http.StatusBadGateway), resetAfter(part),
			respondWith(http.StatusGatewayTimeout), endAfter(0), endAfter(wholeResponse)},
	} {
		t.Log(name)
		r.remote("admin", "backups", "download", m.Offsite, t.TempDir(), "--url", r.proxy(inTurn(faults...))).want(t, 0, "SHA-256 checked")
	}
	r.remote("backup", t.TempDir(), "--url", r.proxy(endAfter(part))).want(t, 0, "this copy")

	// The length lets a client of 0.11.0 notice an early end.
	left := m.Bytes
	r.remote("admin", "backups", "download", m.File, t.TempDir(), "--url", r.proxy(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		response := relayResponse(q, next)
		if got, want := response.Header().Get("Content-Length"), strconv.FormatInt(atomic.LoadInt64(&left), 10); got != want {
			t.Errorf("got Content-Length %q; want %s", got, want)
		}
		atomic.AddInt64(&left, -int64(part))
		_, _ = w.Write(response.Body.Next(part))
	})).want(t, 0, "SHA-256 checked")
}

//test:slow
func TestDownloadGivesUpWithoutProgress(t *testing.T) {
	r := newFetchRelay(t)
	m, _ := r.backup()
	dir := t.TempDir()
	got := r.remote("admin", "backups", "download", m.File, dir, "--url", r.proxy(inTurn(endAfter(1000), endAfter(0))))
	got.want(t, 1, "the response ended early, after 1000 of ")
	testkit.Equal(t, "files", len(testkit.Must(os.ReadDir(dir))), 0)
}

//test:slow
func TestDownloadOfAFileWithTheWrongSize(t *testing.T) {
	r := newFetchRelay(t)
	m, _ := r.backup()
	dir := t.TempDir()
	download := []string{"admin", "backups", "download", m.File, filepath.Join(dir, "copy")}
	testkit.NoError(t, os.Truncate(m.File, m.Bytes+1))
	r.remote(download...).want(t, 5, "use a different backup")
	testkit.NoError(t, os.Truncate(m.File, m.Bytes/2))
	r.remote(download...).want(t, 5, "use a different backup")
	r.run(download...).want(t, 5, "use a different backup")
	testkit.NoError(t, os.Truncate(m.File, 0))
	r.run(download...).want(t, 5, "use a different backup")
	testkit.Equal(t, "files", len(testkit.Must(os.ReadDir(dir))), 0)
}
