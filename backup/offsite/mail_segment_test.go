package offsite

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func testItems() (items []store.Item) {
	for i, body := range []string{"one\nline\x00more", `{"size":1}`} {
		it := store.Item{Target: wire.PublicKey{1}, Sender: wire.PublicKey{2}, SenderHost: "büro\n", Kind: store.KindEnvelope, ID: "id\"" + body[:1],
			Hash: wire.Hash([]byte(body)), Size: int64(len(body)), AcceptedAt: created, Wire: []byte(body)}
		if i > 0 {
			it.Held, it.ExpiresAt = true, created.Add(time.Hour)
		}
		items = append(items, it)
	}
	return items
}

func TestSegmentOpensOnlyAsItWasWritten(t *testing.T) {
	t.Parallel()
	key, identity := testkit.Must(wire.GenerateKey()), testkit.AgeIdentity()
	f, ids := new(Client).Folder(prefix, key.Public()), []age.Identity{identity}
	seal := func(key wire.PrivateKey, to ...age.Recipient) []byte {
		return testkit.Must(sealSegment(key, segmentHeader{Name: "a/1"}, testItems(), to))
	}
	sealed := seal(key, identity.Recipient())
	for _, body := range [][]byte{sealed, seal(key)} {
		if _, items, err := f.openSegment("a/1", body, ids); err != nil || !reflect.DeepEqual(items, testItems()) {
			t.Errorf("got %+v, %v; want %+v", items, err, testItems())
		}
	}
	wantError := func(what, name string, body []byte, ids []age.Identity, want error) {
		t.Helper()
		_, _, err := f.openSegment(name, body, ids)
		testkit.ErrorIs(t, what, err, want)
	}
	wantError("under another name", "a/2", sealed, ids, ErrMailDamaged)
	wantError("signed by another key", "a/1", seal(testkit.Must(wire.GenerateKey())), ids, ErrMailDamaged)
	wantError("without an identity", "a/1", sealed, nil, backup.ErrEncrypted)
	wantError("with another identity", "a/1", sealed, []age.Identity{testkit.AgeIdentity()}, backup.ErrOtherIdentity)
	for n := 0; n < len(sealed); n += 7 {
		wantError("cut short", "a/1", sealed[:n], ids, ErrMailDamaged)
	}
}

func FuzzParseSegmentName(f *testing.F) {
	for _, name := range []string{"000000001-base-0", "999999999-new-999999999999999", "000000000-end-1", "1-new-1"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		s, ok := parseSegmentName(name)
		if !ok {
			return
		}
		testkit.HasPrefix(t, "name", name, fmt.Sprintf("%09d-%s-", s.n, s.part))
		again, ok := parseSegmentName(s.objectName())
		testkit.Equal(t, "its own name gives the same segment", ok && reflect.DeepEqual(again, s), true)
	})
}

func FuzzParseGenerationName(f *testing.F) {
	for _, name := range []string{"001700000000000-1600000000000-a.b-c", "000000000000001-0-a/b", "1-1-a"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		g, ok := parseGenerationName(name)
		if !ok {
			return
		}
		testkit.HasPrefix(t, "name", name, fmt.Sprintf("%015d-", g.number))
		testkit.Equal(t, "the end of the name", strings.HasSuffix(name, fmt.Sprintf("%d-%s", g.storeCreated.UnixMilli(), g.writer)), true)
		testkit.Equal(t, "it names another folder", strings.Contains(name, "/"), false)
	})
}

func FuzzDecodeItems(f *testing.F) {
	encode := func(items []store.Item) []byte {
		var b bytes.Buffer
		if err := encodeItems(&b, items); err != nil {
			return nil // JSON cannot hold every time that it can read
		}
		return testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(&b))))
	}
	f.Add(encode(testItems()))
	f.Add([]byte(`{"size":-1}` + "\n"))
	f.Fuzz(func(t *testing.T, plain []byte) {
		items, err := decodeItems(plain)
		if err != nil {
			return
		}
		for _, it := range items {
			testkit.Equal(t, "intact", it.Intact() && it.Size > 0, true)
		}
		if again := encode(items); again != nil {
			testkit.Equal(t, "items after another round", len(testkit.Must(decodeItems(again))), len(items))
		}
	})
}

// A bucket that refuses overwrites must not stop the uploads after one whose response was lost.
func TestSegmentWhoseResponseIsLost(t *testing.T) {
	r := newRig(t).as(&memoryMember{place: "here"})
	r.checkIn(created, false)
	var stored atomic.Bool
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		switch {
		case q.Method != http.MethodPut:
			next.ServeHTTP(w, q)
		case stored.Swap(true):
			s3test.Fail(w, http.StatusConflict, "ObjectLockedByBucketPolicy")
		default:
			next.ServeHTTP(lostResponse{w}, q)
		}
	})
	w := testkit.Must(r.NewMailWriter(r.Context(), created, created, nil, nil))
	testkit.NoError(t, w.Add(testItems(), false), w.Flush(r.Context()))
	testkit.Equal(t, "pending", w.Pending(), false)

	testkit.NoError(t, w.Add(testItems(), false))
	testkit.ErrorIs(t, "an upload that was never stored", w.Flush(r.Context()), ErrRejected)
	testkit.Equal(t, "pending", w.Pending(), true)
}

// lostResponse turns a response into a gateway's error.
type lostResponse struct{ http.ResponseWriter }

func (l lostResponse) WriteHeader(int) { l.ResponseWriter.WriteHeader(http.StatusBadGateway) }
