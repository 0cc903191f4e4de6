package railway_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func snapshotOf(t *testing.T, epoch string) railway.Snapshot {
	t.Helper()
	key, err := wire.GenerateKey()
	testkit.NoError(t, err)
	return railway.Snapshot{
		V: 1, Type: "relay-snapshot", URL: "https://relay.example", TakenAt: checkTime,
		RelayKey: key.Public().String(), Fingerprint: key.Public().Fingerprint(), Epoch: epoch, Version: "0.6.0",
	}
}

func TestCompare(t *testing.T) {
	before := snapshotOf(t, "epoch-1")
	restored, other := before, snapshotOf(t, "epoch-1")
	restored.Epoch = "epoch-2"
	down := errors.New("connection\nrefused")
	type reply struct {
		s   railway.Snapshot
		err error
	}
	same, new, away, gone := reply{s: before}, reply{s: restored}, reply{err: down}, reply{s: other}
	tests := []struct {
		name    string
		answers []reply // the last one repeats
		wait    time.Duration
		want    railway.Verdict
		took    time.Duration
		tries   int
		says    string
	}{
		{"restored", []reply{new}, 10 * time.Minute, railway.Restored, 0, 1, "restored: the same relay key"},
		{"restored, after the gap of a deploy", []reply{same, away, away, new}, 10 * time.Minute, railway.Restored, 6 * time.Second, 4, "a new epoch epoch-2 (was epoch-1)"},
		{"nothing was restored", []reply{same}, 5 * time.Second, railway.SameEpoch, 5 * time.Second, 3, "the epoch is still epoch-1"},
		{"asked once", []reply{same, new}, 0, railway.SameEpoch, 0, 1, "nothing was restored"},
		{"another key ends it at once", []reply{away, gone, new}, time.Hour, railway.OtherKey, 2 * time.Second, 2, "the relay key changed to " + other.Fingerprint},
		{"never there", []reply{away}, 3 * time.Second, railway.NoResponse, 3 * time.Second, 2, "no response: connection refused"},
		{"there, then gone", []reply{same, away}, 3 * time.Second, railway.SameEpoch, 3 * time.Second, 2, "the last attempt failed: connection refused"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := 0
				fetch := func(context.Context) (railway.Snapshot, error) {
					a := tt.answers[min(n, len(tt.answers)-1)]
					n++
					return a.s, a.err
				}
				began := time.Now()
				c, err := railway.Compare(t.Context(), before, tt.wait, fetch, nil)
				if err != nil || c.Verdict != tt.want || time.Since(began) != tt.took || n != tt.tries || c.Tries != n {
					t.Errorf("got %q after %s and %d tries, %v; want %q after %s and %d", c.Verdict, time.Since(began), n, err, tt.want, tt.took, tt.tries)
				}
				if !strings.Contains(c.Text(), tt.says) || strings.Contains(c.Text(), "\n") {
					t.Errorf("got %q; want %q in one line", c.Text(), tt.says)
				}
			})
		})
	}
}

// Progress is reported only when it changes, and cancellation ends the wait.
func TestCompareProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := snapshotOf(t, "epoch-1")
		ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
		defer cancel()
		n := 0
		fetch := func(context.Context) (railway.Snapshot, error) {
			if n++; n > 2 {
				return railway.Snapshot{}, errors.New("502")
			}
			return before, nil
		}
		var reported []string
		_, err := railway.Compare(ctx, before, time.Hour, fetch, func(s string) { reported = append(reported, s) })
		if want := []string{"the epoch has not changed yet", "no response yet: 502"}; !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(reported, want) {
			t.Errorf("got %q, %v; want %q and the end of ctx", reported, err, want)
		}
	})
}

// The time limit applies even if the relay accepts a request and never responds.
func TestCompareHanging(t *testing.T) {
	before := snapshotOf(t, "epoch-1")
	for _, tt := range []struct {
		name       string
		wait, took time.Duration
		answers    int // number of responses before the relay hangs
		want       railway.Verdict
	}{
		{"at once", time.Minute, time.Minute, 0, railway.NoResponse},
		{"later", time.Minute, time.Minute, 5, railway.SameEpoch},
		{"a moment", time.Second, time.Second, 0, railway.NoResponse},
		{"less than anybody needs to answer", time.Millisecond, time.Second, 0, railway.NoResponse},
		{"asked once", 0, 10 * time.Second, 0, railway.NoResponse},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tries, began := 0, time.Now()
				got, err := railway.Compare(t.Context(), before, tt.wait, func(ctx context.Context) (railway.Snapshot, error) {
					if tries++; tries <= tt.answers {
						return before, nil
					}
					<-ctx.Done()
					return railway.Snapshot{}, ctx.Err()
				}, nil)
				if took := time.Since(began); err != nil || took != tt.took || got.Verdict != tt.want || (got.Error == "") != (tt.answers > 0) {
					t.Errorf("got %+v, %v after %s; want %q after %s", got, err, took, tt.want, tt.took)
				}
			})
		})
	}
}

func TestParseSnapshot(t *testing.T) {
	good := snapshotOf(t, "epoch-1")
	doc := func(change func(m map[string]any)) string {
		b, err := json.Marshal(good)
		testkit.NoError(t, err)
		var m map[string]any
		testkit.NoError(t, json.Unmarshal(b, &m))
		change(m)
		b, err = json.Marshal(m)
		testkit.NoError(t, err)
		return string(b)
	}
	if got, err := railway.ParseSnapshot([]byte(doc(func(map[string]any) {}))); err != nil || got != good {
		t.Fatalf("got %+v, %v; want %+v", got, err, good)
	}
	const secret = "s3cret-text"
	set := func(k string, v any) string { return doc(func(m map[string]any) { m[k] = v }) }
	tests := map[string]string{
		"empty":                     "",
		"null":                      "null",
		"no JSON":                   secret,
		"a page":                    "<html>" + secret,
		"a list":                    "[]",
		"more after it":             doc(func(map[string]any) {}) + "{}",
		"a member twice":            `{"v":1,"v":1}`,
		"a member that is none":     set("secret", secret),
		"another type":              set("type", secret),
		"another version":           set("v", 2),
		"no key":                    set("relay_pubkey", secret),
		"another key's fingerprint": set("fingerprint", "aaaa-bbbb-cccc-dddd"),
		"no epoch":                  set("epoch", ""),
		"an epoch with codes":       set("epoch", "e\x1b[2J"),
		"a long epoch":              set("epoch", strings.Repeat("e", 5000)),
		"a version of two lines":    set("version", "1\n2"),
		"a number for a text":       set("url", 5),
		"another case":              `{"V":1}`,
		"a time that is none":       set("taken_at", "yesterday"),
		"bytes":                     "\x00\xff\xfe",
	}
	for name, text := range tests {
		_, err := railway.ParseSnapshot([]byte(text))
		if !errors.Is(err, railway.ErrSnapshot) || strings.Contains(err.Error(), secret) {
			t.Errorf("%s: got %v; want that it is no snapshot, and nothing of it", name, err)
		}
	}
}

// TakeSnapshot rejects invalid responses and does not follow redirects.
func TestTake(t *testing.T) {
	want := snapshotOf(t, "epoch-1")
	info := fmt.Sprintf(`{"v":2,"relay_pubkey":%q,"epoch":"epoch-1","version":"0.6.0","limits":{}}`, want.RelayKey)
	asked := 0
	elsewhere := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		fmt.Fprint(w, info)
	}))
	defer elsewhere.Close()
	replies := map[string]http.HandlerFunc{
		"a page": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
		"no answer yet": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"error":"starting","code":"STARTING"}`, http.StatusServiceUnavailable)
		},
		"a redirect": func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, elsewhere.URL, http.StatusFound) },
		"too much": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, info[:len(info)-1], `,"x":"`, strings.Repeat("x", 1<<20), `"}`)
		},
		"no epoch": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, strings.Replace(info, "epoch-1", "", 1)) },
	}
	for name, h := range replies {
		srv := httptest.NewServer(h)
		if s, err := railway.TakeSnapshot(t.Context(), srv.URL, checkTime); err == nil {
			t.Errorf("%s: got %+v; want an error", name, s)
		}
		srv.Close()
	}
	if asked > 0 {
		t.Error("a redirect was followed")
	}
	got, err := railway.TakeSnapshot(t.Context(), elsewhere.URL+"/", checkTime)
	want.URL = elsewhere.URL
	if err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, url := range []string{"", "relay.example", "ftp://relay.example", "https://u:s3cret@relay.example", "https://relay.example/../x", "https://relay.example?x"} {
		if err := railway.CheckURL(url); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%q: got %v; want an error without it", url, err)
		}
	}
}
