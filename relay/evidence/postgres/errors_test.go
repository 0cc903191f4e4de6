package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// No error about a bad DSN repeats any part of it, apart from the names of parameters.
func TestErrorsOmitTheDSN(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	good := d.login(t, RelayRole)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and never responds
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for _, tt := range []struct{ name, dsn, want string }{
		{"another password", strings.Replace(good, secret, secret+"2", 1), "password"},
		{"no such database", strings.Replace(good, d.name, "marked_database", 1), "no such database"},
		{"no such role", d.server.DSN("marked_role", secret, d.name), "password"},
		{"nobody there", fmt.Sprintf("postgres://marked_role:%s@%s/marked_database", secret, testkit.RefusingAddr(t)), "connection refused"},
		{"somebody who does not answer", fmt.Sprintf("postgres://marked_role:%s@%s/marked_database", secret, silent.Addr()), "timed out"},
		{"connect_timeout", fmt.Sprintf("postgres://marked_role:%s@%s/marked_database?connect_timeout=1", secret, silent.Addr()), "timed out"},
		{"unknown setting", good + "&no_such_setting=marked", "rejected a setting"},
		{"another client's parameters", good + "&schema=marked&application_name=marked&pgbouncer=true", "another client: pgbouncer, schema ("},
		{"a setting of the server alone", good + "&ssl=marked", "another client: ssl ("},
		{"the rest of a password", good + "&password=" + secret + "2&marked=1", "password"},
		{"no such host", fmt.Sprintf("postgres://marked_role:%s@marked..host/marked_database", secret), "cannot resolve the host name"},
		{"no address", "postgres://marked_role:" + secret + "@host:port/marked_database", "the database URL is invalid"},
		{"words", "host=/marked user=marked_role password='" + secret, "the database URL is invalid"},
		{"an unknown word", "postgres://marked_role:" + secret + "@127.0.0.1/marked_database?sslmode=" + secret, "the database URL is invalid: sslmode must be"},
	} {
		wait := time.Minute
		if tt.name == "somebody who does not answer" {
			wait = 200 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		_, err := Open(ctx, tt.dsn)
		_, err2 := OpenProducer(ctx, tt.dsn)
		_, err3 := Migrate(ctx, tt.dsn)
		cancel()
		if got, want := CheckDSN(tt.dsn) != nil, errors.Is(err, pgdriver.ErrDSN); got != want {
			t.Errorf("%s: CheckDSN refuses it: got %v; want %v", tt.name, got, want)
		}
		for _, err := range []error{err, err2, err3} {
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: got %v; want %q in it", tt.name, err, tt.want)
			}
			for _, part := range []string{secret, "marked", "127.0.0.1", d.name, "login_"} {
				if text := fmt.Sprintf("%v %+v", err, err); strings.Contains(text, part) {
					t.Errorf("%s: got %s; want no %q in it", tt.name, text, part)
				}
			}
		}
	}
}

// No error repeats an event's content.
func TestErrorsOmitTheEvent(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	p := d.producer(t)
	d.server.Exec(t, d.admin, "ALTER TABLE evidence.outbox ADD CONSTRAINT no CHECK (payload NOT LIKE '%marked%')")
	defer d.server.Exec(t, d.admin, "ALTER TABLE evidence.outbox DROP CONSTRAINT no")
	e := event(0)
	e.Payload = []byte(`{"text":"marked"}`)
	if _, err := p.Put(t.Context(), []evidence.Event{e}); err == nil || strings.Contains(fmt.Sprintf("%+v", err), "marked") {
		t.Errorf("got %v; want an error without the payload", err)
	}
}
