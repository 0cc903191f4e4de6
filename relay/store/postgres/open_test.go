package postgres

import (
	"errors"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
)

func TestConcurrentFirstStartsCreateOneStore(t *testing.T) {
	t.Parallel()
	url := newDatabase(t, postgrestest.Shared(t)).url(t)
	epochs := make([]string, 6)
	var starts sync.WaitGroup
	for i := range epochs {
		starts.Go(func() {
			s, err := Open(t.Context(), testOptions(url))
			if err == nil {
				err = errors.Join(s.View(t.Context(), func(r store.Reader) error {
					in, err := r.Info()
					epochs[i] = in.Epoch
					return err
				}), s.Close())
			}
			if err != nil {
				t.Errorf("start %d: %v", i, err)
			}
		})
	}
	starts.Wait()
	for _, epoch := range epochs {
		if epoch == "" || epoch != epochs[0] {
			t.Fatalf("got epochs %q; want one", epochs)
		}
	}
}

// A running store refuses what Open refuses.
func TestRefusedStores(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	o := testOptions(db.url(t))
	o.Create = false
	if _, err := Open(t.Context(), o); !errors.Is(err, store.ErrNoStore) {
		t.Errorf("without Create: got %v; want ErrNoStore", err)
	}
	if found, err := Exists(t.Context(), o.URL); found || err != nil {
		t.Errorf("Exists: got %v, %v; want false", found, err)
	}
	running := open(t, o.URL)
	for _, tt := range []struct {
		change        string
		open, running error
	}{
		{"UPDATE " + schema + ".meta SET v = sha256(v) WHERE k = 'relay_pubkey'", store.ErrOtherKey, store.ErrOtherKey},
		{"UPDATE " + schema + ".writer SET version = version + 1", store.ErrNewerSchema, store.ErrNewerSchema},
		{"DROP SCHEMA " + schema + " CASCADE", store.ErrNoStore, store.ErrGone},
	} {
		server.Exec(t, db.direct, tt.change)
		if _, err := Open(t.Context(), o); !errors.Is(err, tt.open) {
			t.Errorf("%s: Open: got %v; want %v", tt.change, err, tt.open)
		}
		for _, err := range []error{running.Update(t.Context(), push("m")), readInfo(t.Context(), running)} {
			if !errors.Is(err, tt.running) || !errors.Is(err, store.ErrUnavailable) {
				t.Errorf("%s: got %v; want %v and ErrUnavailable", tt.change, err, tt.running)
			}
		}
	}
}

func TestErrorsHideTheURL(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db, forwarder := newDatabase(t, server), server.Forward(t)
	_, stranger := server.Login(t, db.name, "hunter2", "")
	changed := func(change func(*url.URL)) string {
		u, err := url.Parse(forwarder.Via(stranger))
		if err != nil {
			t.Fatal(err)
		}
		change(u)
		return u.String()
	}
	closed := server.Forward(t)
	closed.Close()
	for _, tt := range []struct {
		name, url string
		want      error
	}{
		{"wrong password", changed(func(u *url.URL) { u.User = url.UserPassword(u.User.Username(), "hunter22") }), ErrRejected},
		{"unknown database", changed(func(u *url.URL) { u.Path = "/hunter2" }), ErrRejected},
		{"not the owner", forwarder.Via(stranger), ErrRejected},
		{"server down", closed.Via(stranger), store.ErrUnavailable},
		{"malformed", "postgres://u:hunter2@127.0.0.1:port/db", nil},
		{"empty", " ", nil},
	} {
		_, err := Open(t.Context(), testOptions(tt.url))
		if err == nil || tt.want != nil && !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
			continue
		}
		for _, secret := range []string{"hunter2", "127.0.0.1", "login_", db.name} {
			if strings.Contains(err.Error(), secret) {
				t.Errorf("%s: %q shows %q", tt.name, err, secret)
			}
		}
	}
}

func TestDatabaseDefaultsAreOverridden(t *testing.T) {
	t.Parallel()
	server := postgrestest.Shared(t)
	db := newDatabase(t, server)
	for _, setting := range []string{"synchronous_commit = off", "default_transaction_isolation = serializable", "search_path = other", "client_encoding = LATIN1"} {
		server.Exec(t, db.direct, "ALTER DATABASE "+db.name+" SET "+setting)
	}
	s := open(t, db.url(t))
	update(t, s, func(x store.Tx) error {
		if got := currentSetting(t, x, "synchronous_commit"); got != "on" {
			t.Errorf("synchronous_commit is %s; want on", got)
		}
		return push("é✓")(x)
	})
	if got := queued(t, s); len(got) != 1 || got[0] != "é✓" {
		t.Errorf("got %q; want the item", got)
	}
}
