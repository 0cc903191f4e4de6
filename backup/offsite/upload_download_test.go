package offsite

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *rig) wantDownload(b Backup, want []byte) {
	r.Helper()
	var got bytes.Buffer
	if err := r.Download(r.Context(), b, &got, nil); err != nil || !bytes.Equal(got.Bytes(), want) {
		r.Errorf("download: got %d bytes, %v; want the %d uploaded", got.Len(), err, len(want))
	}
}

func TestRoundTrip(t *testing.T) {
	r := newRig(t)
	r.upload(100)
	b, data := r.upload(partSize + 1)
	r.wantVerified(2, 1)
	r.wantDownload(b, data)
	m, err := backup.ReadManifest(testkit.Must(r.Fetch(t.Context(), b, t.TempDir(), nil)))
	if err != nil || m.SHA256 != b.Receipt.SHA256 {
		t.Errorf("the downloaded manifest is not a local one: %+v, %v", m, err)
	}
}

func TestResolve(t *testing.T) {
	r := newRig(t)
	b, _ := r.upload(100)
	for _, key := range []wire.PublicKey{r.key.Public(), {}} {
		for url, want := range map[string]string{prefix.String(): "", r.URL(): "", b.Path: b.Name, b.Path + ".json": b.Name, prefix.join(b.Name).String(): b.Name} {
			f, name, err := r.client.Resolve(t.Context(), testkit.Must(ParseURL(url)), key)
			if err != nil || name != want || testkit.Must(f.Find(t.Context(), name)).Path != b.Path {
				t.Errorf("%s: got %q, %v; want %q", url, name, err, want)
			}
		}
	}
	newRelay(t, r.server).upload(100)
	if _, _, err := r.client.Resolve(t.Context(), prefix, wire.PublicKey{}); !errors.Is(err, backup.ErrRefused) {
		t.Errorf("two relays and no key: got %v; want a refusal", err)
	}
}

func TestEveryRequestIsRetried(t *testing.T) {
	r := newRig(t)
	var n atomic.Int64
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if n.Add(1)%2 == 1 {
			_, _ = io.Copy(io.Discard, q.Body)
			s3test.Down(w, q, next)
			return
		}
		next.ServeHTTP(w, q)
	})
	r.wantDownload(r.upload(partSize + 1))
}

// The bucket fails from each request of an upload onwards, before or after applying it.
func TestUploadCountsOnlyWhenComplete(t *testing.T) {
	r := newRig(t)
	for step, done := int64(2), false; !done; step++ {
		l, data := r.local(1000)
		var n atomic.Int64
		r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
			switch i := n.Add(1); {
			case i < step/2:
				next.ServeHTTP(w, q)
				return
			case i == step/2 && step%2 == 1:
				next.ServeHTTP(httptest.NewRecorder(), q)
			}
			s3test.Down(w, q, next)
		})
		_, err := r.Upload(t.Context(), r.key, l, nil)
		if done = err == nil; !done && !errors.Is(err, ErrUnavailable) {
			t.Fatalf("step %d: got %v; want ErrUnavailable", step, err)
		}
		r.server.SetFault(nil)
		for _, b := range testkit.Must(r.List(t.Context())) {
			if err := r.Download(t.Context(), b, io.Discard, nil); err != nil {
				t.Fatalf("step %d: a listed backup is not whole: %v", step, err)
			}
		}
		r.wantDownload(testkit.Must(r.Upload(t.Context(), r.key, l, nil)), data)
		if got := len(testkit.Must(r.List(t.Context()))); got != r.taken {
			t.Fatalf("step %d: got %d backups after the retry; want %d", step, got, r.taken)
		}
	}
}

func TestUploadThatTheServerTruncates(t *testing.T) {
	r := newRig(t)
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodPut {
			r.server.Put(strings.TrimPrefix(q.URL.Path, "/"+s3test.Bucket+"/"), testkit.Must(io.ReadAll(q.Body))[:500])
			return
		}
		next.ServeHTTP(w, q)
	})
	l, _ := r.local(1000)
	if _, err := r.Upload(t.Context(), r.key, l, nil); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v; want ErrUnavailable", err)
	}
	if list := testkit.Must(r.List(t.Context())); len(list) > 0 {
		t.Errorf("got %+v; want no manifest", list)
	}
}

func TestUploadThatIsNotListed(t *testing.T) {
	r := newRig(t)
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.URL.Query().Has("list-type") {
			_, _ = io.WriteString(w, "<ListBucketResult/>")
			return
		}
		next.ServeHTTP(w, q)
	})
	l, _ := r.local(100)
	if _, err := r.Upload(t.Context(), r.key, l, nil); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v; want ErrUnavailable", err)
	}
}

func TestDamagedBackups(t *testing.T) {
	r := newRig(t)
	other, _ := newRelay(t, r.server).upload(100)
	first, _ := r.upload(100)
	for name, damage := range map[string]func(key string, data []byte){
		"truncated":   func(key string, data []byte) { r.server.Put(key, data[:50]) },
		"empty":       func(key string, _ []byte) { r.server.Put(key, nil) },
		"longer":      func(key string, data []byte) { r.server.Put(key, append(data, 0)) },
		"flipped bit": func(key string, data []byte) { data[7] ^= 1; r.server.Put(key, data) },
		"missing":     func(key string, _ []byte) { r.server.Delete(key) },
		"truncated manifest": func(key string, _ []byte) {
			r.server.Put(key+".json", r.server.Get(key + ".json")[:80])
		},
		"edited manifest": func(key string, _ []byte) {
			r.server.Put(key+".json", bytes.Replace(r.server.Get(key+".json"), []byte(`"items": 0`), []byte(`"items": 1`), 1))
		},
		"another relay's manifest": func(key string, _ []byte) { r.server.Put(key+".json", other.manifest) },
		"an old backup under a new name": func(key string, _ []byte) {
			r.server.Put(key, r.server.Get(r.keyOf(first)))
			r.server.Put(key+".json", first.manifest)
		},
	} {
		b, data := r.upload(100)
		damage(r.keyOf(b), data)
		b = testkit.Must(r.Find(t.Context(), b.Name))
		if err := r.Download(t.Context(), b, io.Discard, nil); !errors.Is(err, backup.ErrBad) || b.Verified != (name == "flipped bit") {
			t.Errorf("%s: got %v, verified %v; want ErrBad", name, err, b.Verified)
		}
	}
}

// cutResponses ends every response after a given number of bytes of its body. If object is not
// nil, a request for a range gets all of that instead.
func cutResponses(limit int, object []byte) s3test.Fault {
	return func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if object != nil && q.Header.Get("Range") != "" {
			q.Header.Del("Range")
			http.ServeContent(w, q, "", created, bytes.NewReader(object))
			return
		}
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, q)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(whole.Code)
		_, _ = w.Write(whole.Body.Bytes()[:min(limit, whole.Body.Len())])
	}
}

func TestBrokenDownloads(t *testing.T) {
	r := newRig(t)
	b, data := r.upload(10_000)
	for _, object := range [][]byte{nil, data} {
		r.server.SetFault(cutResponses(1000, object))
		r.wantDownload(b, data)
	}
	r.server.SetFault(cutResponses(0, nil))
	if err := r.Download(t.Context(), b, io.Discard, nil); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v; want ErrUnavailable, which is no verdict on the backup", err)
	}
}

func TestFailingBucketIsNeverEmpty(t *testing.T) {
	server := newRig(t).server
	respond := func(body string) s3test.Fault {
		return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) { _, _ = io.WriteString(w, body) }
	}
	for _, c := range []struct {
		name, bucket, accessKey string
		fault                   s3test.Fault
		want                    error
	}{
		{"working", s3test.Bucket, s3test.AccessKeyID, nil, nil},
		{"no such bucket", "mistyped", s3test.AccessKeyID, nil, ErrRejected},
		{"wrong credentials", s3test.Bucket, "mistyped", nil, ErrRejected},
		{"503", s3test.Bucket, s3test.AccessKeyID, s3test.Down, ErrUnavailable},
		{"web page", s3test.Bucket, s3test.AccessKeyID, respond("<html><body>Welcome</body></html>"), ErrUnavailable},
		{"list of buckets", s3test.Bucket, s3test.AccessKeyID, respond("<ListAllMyBucketsResult/>"), ErrUnavailable},
		{"silent", s3test.Bucket, s3test.AccessKeyID, func(_ http.ResponseWriter, q *http.Request, _ http.Handler) {
			_, _ = io.Copy(io.Discard, q.Body)
			<-q.Context().Done()
		}, ErrUnavailable},
	} {
		config := configOf(server)
		config.AccessKeyID = c.accessKey
		client, at := NewClient(config), Location{c.bucket, "relay"}
		if c.name == "silent" {
			client.stall = 20 * time.Millisecond
		}
		server.SetFault(c.fault)
		_, err := client.Folders(t.Context(), at)
		if err == nil {
			err = client.Probe(t.Context(), at)
		}
		if !errors.Is(err, c.want) || errors.Is(err, fs.ErrNotExist) || strings.Contains(fmt.Sprint(err), s3test.SecretAccessKey) {
			t.Errorf("%s: got %v; want %v", c.name, err, c.want)
		}
	}
	if keys := server.Keys(); len(keys) > 0 {
		t.Errorf("the probe left %v", keys)
	}
}

func TestListingOfSeveralPages(t *testing.T) {
	r := newRig(t)
	for i := range 1005 { // they sort before every backup
		r.server.Put(r.at.join(fmt.Sprintf("notes-%04d", i)).Key, nil)
	}
	r.upload(100)
	r.upload(100)
	r.wantVerified(2, 1)
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.URL.Query().Has("continuation-token") {
			s3test.Down(w, q, next)
			return
		}
		next.ServeHTTP(w, q)
	})
	if list, err := r.List(t.Context()); !errors.Is(err, ErrUnavailable) {
		t.Errorf("the second page fails: got %d backups, %v; want ErrUnavailable", len(list), err)
	}
}

func TestMark(t *testing.T) {
	r := newRig(t)
	r.upload(100)
	b, _ := r.upload(100)
	for _, problem := range []string{"integrity: page 7", ""} {
		report := backup.Report{Good: problem == "", Checks: []backup.Check{{Name: "integrity", OK: problem == "", Text: "page 7"}}}
		if err := r.Mark(t.Context(), r.key, b, report, nil); err != nil {
			t.Fatal(err)
		}
		if b = testkit.Must(r.Find(t.Context(), b.Name)); b.Problem != problem || b.Verified != (problem == "") {
			t.Errorf("got %q, verified %v; want %q", b.Problem, b.Verified, problem)
		}
	}
}

// A manifest is valid only if its signed members are unchanged.
func FuzzManifest(f *testing.F) {
	key := testkit.Must(wire.ParsePrivateKey("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE="))
	folder := new(Client).Folder(prefix, key.Public())
	m := signedManifest{Manifest: backup.Manifest{N: 1, At: created, Bytes: 5, RelayKey: key.Public().String(), Verified: true}}
	m.File = folder.at.join(m.objectName()).String()
	f.Add(testkit.Must(signDocument(key, manifestContext, m)))
	f.Add([]byte("null"))
	f.Fuzz(func(t *testing.T, signed []byte) {
		o := signedObject{raw: signed}
		o.manifest, o.damage = folder.parseSigned[signedManifest](manifestContext, signed)
		b := folder.describeBackup(m.objectName(), readResult[signedObject]{value: o}, map[string]int64{m.objectName(): 5})
		if b.Ours && (b.Receipt.Bytes != 5 || b.Receipt.N != 1) || b.Verified != b.Ours {
			t.Errorf("got %+v", b)
		}
	})
}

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
		report, err := r.Verify(t.Context(), b, backup.VerifyOptions{Scratch: t.TempDir()})
		if err := r.Mark(t.Context(), r.key, b, report, err); err != nil {
			t.Fatal(err)
		}
		r.wantVerified(b.Receipt.N)
	}
}
