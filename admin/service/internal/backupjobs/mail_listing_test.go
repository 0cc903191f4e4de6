package backupjobs

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// editListings passes the XML of each listing of mail through edit.
func (w *mailWorld) editListings(edit func(q *http.Request, listing []byte) []byte) {
	w.setFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
		if !strings.Contains(q.URL.Query().Get("prefix"), "-mail/") {
			next.ServeHTTP(out, q)
			return
		}
		response := httptest.NewRecorder()
		next.ServeHTTP(response, q)
		maps.Copy(out.Header(), response.Header())
		out.Header().Del("Content-Length")
		out.WriteHeader(response.Code)
		_, _ = out.Write(edit(q, response.Body.Bytes())) // the client reports a failure
	})
}

// listOnly makes listings omit all segments but these.
func (w *mailWorld) listOnly(keys []string) {
	entry := regexp.MustCompile(`(?s)<Contents>.*?</Contents>`)
	w.editListings(func(_ *http.Request, listing []byte) []byte {
		return entry.ReplaceAllFunc(listing, func(e []byte) []byte {
			for _, key := range keys {
				if bytes.Contains(e, []byte(path.Base(key))) && bytes.Contains(e, []byte(path.Base(path.Dir(key)))) {
					return e
				}
			}
			return nil
		})
	})
}

func TestLaggingListingIsNoLoss(t *testing.T) {
	r := newMailRig(t)
	r.send("older")
	r.settle()
	r.listOnly(r.segments())
	r.restart()
	current := r.uploader.generation
	r.wantNotices()
	testkit.Equal(t, "generations while the new one is not listed", r.generations(), 2)

	for i := range 2 * int(maxListingLag/mailEvery) { // each listing lacks the latest segment
		r.listOnly(r.segments())
		r.send(fmt.Sprint(i))
		r.upload()
		again, err := r.keeper.review(t.Context())
		testkit.NoError(t, err)
		r.wantNotices()
		if i == 1 {
			testkit.Equal(t, "the time until the next review", again, mailEvery)
		}
	}
	testkit.Equal(t, "generations", r.generations(), 1)
	testkit.Equal(t, "the generation has stayed", r.uploader.generation == current, true)
}

func TestGenerationThatIsListedLateIsNotLacked(t *testing.T) {
	r := newMailRig(t)
	r.send("delivered")
	r.settle()
	r.collect()
	r.listOnly(nil)
	r.noIdentity = true
	r.kill()
	r.open()
	r.checkIn()
	r.review()
	r.fault.Store(nil)
	r.wait(0)
	r.wantNotices()
	testkit.EqualSlices(t, "segments", r.segments(), nil)
}

func TestRemovedGenerationCostsNoRequests(t *testing.T) {
	r := newMailRig(t)
	r.send("waiting")
	r.settle()
	var requests, recovery []int
	var emptied string
	for range 5 {
		emptied += "<CommonPrefixes><Prefix>" + path.Dir(r.segments()[0]) + "/</Prefix></CommonPrefixes>"
		folders, end := emptied, []byte("</ListBucketResult>")
		r.editListings(func(q *http.Request, listing []byte) []byte {
			if query := q.URL.Query(); query.Get("delimiter") == "" || !strings.HasSuffix(query.Get("prefix"), "-mail/") {
				return listing
			}
			return bytes.Replace(listing, end, append([]byte(folders), end...), 1)
		})
		r.takeRequests()
		r.restart()
		requests = append(requests, len(r.takeRequests()))
		r.wantRecoverable("waiting")
		recovery = append(recovery, len(r.takeRequests()))
	}
	testkit.Equal(t, "the requests of the last start", requests[4], requests[1])
	testkit.Equal(t, "the requests of the last recovery", recovery[4], recovery[1])
	testkit.Equal(t, "generations in the store's row", len(testkit.Must(store.View(t.Context(), r.store, readSegments))), 2)
}
