package offsite

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// writeUntilClosed fails the test if the client reads far more than socket buffers hold.
func writeUntilClosed(t *testing.T, w io.Writer) {
	chunk := bytes.Repeat([]byte(" "), 64<<10)
	for range 1024 {
		if _, err := w.Write(chunk); err != nil {
			return
		}
	}
	t.Error("the client read 64 MiB")
}

//test:slow
func TestListingOverALimitFails(t *testing.T) {
	r := newRig(t)
	r.client.versioned.Store(true)
	const more = "<IsTruncated>true</IsTruncated><NextContinuationToken>%d</NextContinuationToken>"
	for _, c := range []struct {
		name, content string
		period, pages int64
		want          error
	}{
		{"loop", "<Contents><Key>" + r.at.Key + "/a</Key></Contents>", 3, 4, errRepeatedPage},
		{"empty pages", "", 1e6, maxListPages + 1, errLongListing},
		{"many entries", strings.Repeat("<Name/>", 10_000), 1e6, 20, errLongListing},
		{"tiny entries", strings.Repeat("<Contents/>", 20_000), 1, 1, errLargeResponse},
		{"attributes", "<a" + strings.Repeat(` a=""`, maxPageTags) + "/>", 1, 1, errLargeResponse},
		{"nesting", strings.Repeat("<a>", 100), 1, 1, errLargeResponse},
		{"long page", strings.Repeat(" ", maxPageBytes), 1, 1, errLargeResponse},
	} {
		var pages atomic.Int64
		r.server.SetFault(func(w http.ResponseWriter, q *http.Request, _ http.Handler) {
			content := c.content
			if q.URL.Query().Has("versions") {
				content = strings.ReplaceAll(content, "Contents", "Version")
			}
			token := fmt.Sprintf(more, pages.Add(1)%c.period)
			if !q.URL.Query().Has("list-type") {
				token = strings.ReplaceAll(token, "ContinuationToken", "KeyMarker")
			}
			fmt.Fprint(w, "<Result>", token, content, "</Result>")
		})
		check := func(kind string, entries int, err error) {
			wantError(t, c.name+" of "+kind, err, c.want.Error())
			if got := pages.Swap(0); got != c.pages || entries != 0 {
				t.Errorf("%s of %s: got %d entries from %d pages; want none from %d", c.name, kind, entries, got, c.pages)
			}
		}
		objects, err := r.client.listObjects(t.Context(), r.at)
		check("objects", len(objects), err)
		versions, err := r.client.listVersions(t.Context(), r.at)
		check("versions", len(versions), err)
		check("uploads", 0, r.abortBelow(t.Context(), folderScan{}, "a/"))
	}
}

func TestPageOfTheLongestKeysFits(t *testing.T) {
	entry := "<Contents><Key>" + strings.Repeat("%FF", 1024) + "</Key>" + strings.Repeat("<Field>0123456789</Field>", 30) + "</Contents>"
	if n, err := countEntries([]byte("<R>" + strings.Repeat(entry, pageEntries) + "</R>")); n != pageEntries || err != nil {
		t.Errorf("got %d, %v; want %d entries", n, err, pageEntries)
	}
}

func TestEndlessResponsesAreNotRead(t *testing.T) {
	r := newRig(t)
	for _, status := range []int{200, 403, 500} {
		r.server.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.WriteHeader(status)
			writeUntilClosed(t, w)
		})
		_, listErr := r.client.listObjects(t.Context(), r.at)
		_, startErr := r.client.putParts(t.Context(), r.at, uploadReader{})
		putErr := r.client.putSmall(t.Context(), r.at, []byte("a"))
		if listErr == nil || startErr == nil || putErr == nil || errors.Is(listErr, ErrRejected) != (status == 403) {
			t.Errorf("status %d: got %v, %v and %v", status, listErr, startErr, putErr)
		}
	}
}

// A restore passes over a damaged record, so one that was cut must count as unreadable.
func TestDocumentLargerThanListedIsUnreadable(t *testing.T) {
	r := newRig(t)
	const size = 2 << 20
	wantError(t, "upload", r.client.putBytes(t.Context(), r.at.join("a"), make([]byte, size)), "")
	if _, err := r.client.readListed(t.Context(), r.at, object{name: "a", size: 100}, maxRecord); !errors.Is(err, errNotReturned) {
		t.Errorf("got %v; want %v", err, errNotReturned)
	}
	if b, err := r.client.readListed(t.Context(), r.at, object{name: "a", size: size}, maxRecord); len(b) != size || err != nil {
		t.Errorf("got %d bytes, %v; want %d", len(b), err, size)
	}
}

func TestLargeRecordsAreReadOneAtATime(t *testing.T) {
	r := newRig(t)
	wantError(t, "upload", r.client.putBytes(t.Context(), r.recordAt(recordRef{n: 1, store: created.UnixMilli()}.objectName()), make([]byte, largeDocument+1)), "")
	var reserved atomic.Bool
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.HasSuffix(q.URL.Path, ".json") {
			reserved.Store(!r.client.largeReads.TryAcquire(1))
		}
		next.ServeHTTP(w, q)
	})
	if err := r.scanRecords(t.Context(), new(folderScan)); err != nil || !reserved.Load() || !r.client.largeReads.TryAcquire(1) {
		t.Errorf("got %v, reserved %t; want a reservation only during the read", err, reserved.Load())
	}
}

// Released versions write and read records with encoding/json.
func TestStreamedRecordKeepsItsFormat(t *testing.T) {
	key := testkit.Must(wire.GenerateKey()).Public()
	rotation := revocation.Rotation{Old: key, New: key, Record: []byte(`{"a": 1}`), At: created}
	record := Record{Config: []byte{0xff}, Access: revocation.Record{
		Revoked:   []revocation.Enrolment{{Key: key, Name: "<\u2028\xff", RevokedAt: created}},
		Rotations: []revocation.Rotation{rotation},
		Published: []revocation.PublishedLink{{Rotation: rotation, Publisher: key}},
		Denials:   []revocation.Denial{{ID: 1}}, Lifted: []store.LiftedDenial{{}}, DenyLists: []revocation.DenyList{{}},
		Policies: []revocation.Policy{{Value: `{"a":"&"}`}, {}},
	}}
	zipped, text := testkit.Must(compressJSON(record)), append(testkit.Must(json.Marshal(record)), '\n')
	text = bytes.ReplaceAll(text, []byte(`\ufffd`), []byte("\ufffd")) // the same character
	if got := testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(bytes.NewReader(zipped))))); !bytes.Equal(got, text) {
		t.Errorf("got %s; want %s", got, text)
	}
	var want Record
	wantError(t, "decode", json.Unmarshal(text, &want), "")
	if got := testkit.Must(decompressJSON[Record](bytes.NewReader(zipped))); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v; want %+v", got, want)
	}
}
