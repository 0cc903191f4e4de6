package postgres

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An event is stored if and only if the caller's transaction commits.
func TestWriteIsTheCallersTransaction(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	o := d.outbox(t)
	d.server.Exec(t, d.admin, "CREATE TABLE IF NOT EXISTS runs (id int); TRUNCATE runs; GRANT ALL ON runs TO ibex_app")
	conn := d.connect(t, d.login(t, AppRole))
	if _, err := conn.Exec(t.Context(), "SET ROLE ibex_app"); err != nil {
		t.Fatal(err)
	}
	e, prohibited, other := event(0), event(1), event(2)
	prohibited.Class = evidence.Prohibited
	other.OrgID = uuid.New()
	for _, tt := range []struct {
		name    string
		org     uuid.UUID
		events  []evidence.Event
		undo    bool
		written int
		code    string
		stored  int64 // the number of events, and of runs, afterwards
	}{
		{"rolled back", org, []evidence.Event{e}, true, 1, "", 0},
		{"no organization", uuid.Nil, []evidence.Event{e}, false, 0, evidence.CodeBadEvent, 0},
		{"another organization", org, []evidence.Event{e, other}, false, 0, evidence.CodeBadEvent, 0},
		{"committed", org, []evidence.Event{e}, false, 1, "", 1},
		{"committed again", org, []evidence.Event{e}, false, 0, "", 1},
		{"refused before the database heard of it", org, []evidence.Event{event(3), prohibited}, false, 0, evidence.CodeProhibited, 1},
	} {
		var written int
		var refused error
		err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
			if err := SetOrg(t.Context(), tx, tt.org); err != nil {
				return err
			}
			if _, err := tx.Exec(t.Context(), "DELETE FROM runs; INSERT INTO runs VALUES (1)"); err != nil {
				return err
			}
			written, refused = Write(t.Context(), tx, tt.events...)
			if tt.undo {
				return errUndo
			}
			return nil
		})
		if written != tt.written || code(refused) != tt.code {
			t.Errorf("%s: got %d, %v; want %d, %q", tt.name, written, refused, tt.written, tt.code)
		}
		var runs int64
		if err := conn.QueryRow(t.Context(), "SELECT count(*) FROM runs").Scan(&runs); err != nil {
			t.Fatal(err)
		}
		c, err2 := o.Counts(t.Context())
		if runs != tt.stored || c.ByState[evidence.Pending] != tt.stored || err2 != nil {
			t.Errorf("%s: got %d runs, %v events, %v (%v); want %d of both", tt.name, runs, c.ByState, err2, err, tt.stored)
		}
	}
}

// Events keep their order and content when they take several statements.
func TestPutSplitsLargeBatches(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	list := events(40)
	for i := range list {
		list[i].Aggregate = []string{`NULL`, `a,"b"\{c}`, ` é😀' `}[i%3] // special in array literals
		list[i].Payload = fmt.Appendf(nil, `{"text":"\\\"%s"}`, strings.Repeat("x", chunkBytes/20))
	}
	list[30].OrgID = uuid.New()
	p := d.producer(t)
	prohibited, conflicting := event(0), list[0]
	prohibited.Class, conflicting.AggregateSeq = evidence.Prohibited, 99
	for _, last := range []evidence.Event{prohibited, conflicting} {
		if written, err := p.Put(t.Context(), append(list, last)); written != 0 || code(err) == "" {
			t.Errorf("with a bad last event: got %d, %v; want a refusal", written, err)
		}
	}
	if written, err := p.Put(t.Context(), append(list, list[39])); written != len(list) || err != nil {
		t.Fatalf("got %d, %v; want %d", written, err, len(list))
	}
	rows, err := d.outbox(t).Claim(t.Context(), 99, time.Now().Add(time.Hour))
	if len(rows) != len(list) || err != nil {
		t.Fatalf("claim: got %d, %v; want %d", len(rows), err, len(list))
	}
	for i, r := range rows {
		if got, want := r.Event, list[i]; got.ID != want.ID || got.OrgID != want.OrgID || got.Aggregate != want.Aggregate || string(got.Payload) != string(want.Payload) {
			t.Errorf("event %d: got %s, %q; want %s, %q, with the same payload", i, got.ID, got.Aggregate, want.ID, want.Aggregate)
		}
	}
}

// The SQL functions reject the same events as evidence.Check.
func TestSQLRefuses(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	conn := d.connect(t, d.login(t, AppRole))
	if _, err := conn.Exec(t.Context(), "SET ROLE ibex_app"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(t.Context(), "SELECT set_config('app.org_id', $1, false)", org.String()); err != nil {
		t.Fatal(err)
	}
	deep := func(levels int) string {
		return fmt.Sprintf(`'{"a":%s%s}'`, strings.Repeat("[", levels-1), strings.Repeat("]", levels-1))
	}
	many := func(members int) string {
		return fmt.Sprintf("(SELECT jsonb_object_agg(i, i) FROM generate_series(1, %d) i)", members)
	}
	good := map[string]string{"event_type": "'run.committed'", "aggregate_id": "'run/1'", "aggregate_seq": "1", "payload": `'{"a": 1.0}'`, "redaction_class": "'metadata'",
		"resource_id": "'s'", "resource_version": "1"}
	for _, tt := range []struct{ name, value, code string }{
		{"event_id", "gen_random_uuid()", ""},
		{"payload_sha256", "'015abd7f5cc57a2dd94b7590f04ad8084273905ee33ec5cebeae62276a97f862'", ""}, // the digest of {"a":1}
		{"payload_sha256", "repeat('0', 64)", evidence.CodeBadDigest},
		{"event_id", "NULL", evidence.CodeBadEvent},
		{"event_id", "'00000000-0000-0000-0000-000000000000'", evidence.CodeBadEvent},
		{"org_id", "gen_random_uuid()", evidence.CodeBadEvent},
		{"event_type", "'run.started'", evidence.CodeBadEvent},
		{"event_type", "NULL", evidence.CodeBadEvent},
		{"aggregate_id", "''", evidence.CodeBadEvent},
		{"aggregate_id", "repeat('a', 201)", evidence.CodeBadEvent},
		{"aggregate_id", `E'a\nb'`, evidence.CodeBadEvent},
		{"aggregate_id", "NULL", evidence.CodeBadEvent},
		{"aggregate_seq", "0", evidence.CodeBadEvent},
		{"aggregate_seq", "NULL", evidence.CodeBadEvent},
		{"occurred_at", "'infinity'", evidence.CodeBadEvent},
		{"occurred_at", "'1969-01-01'", evidence.CodeBadEvent},
		{"available_at", "'-infinity'", evidence.CodeBadEvent},
		{"available_at", "'infinity'", evidence.CodeBadEvent},
		{"available_at", "NULL", evidence.CodeBadEvent},
		{"resource_id", "''", evidence.CodeBadEvent},
		{"resource_id", "NULL", evidence.CodeBadEvent},
		{"resource_version", "0", evidence.CodeBadEvent},
		{"resource_type", "NULL", evidence.CodeBadEvent},
		{"redaction_class", "'redacted'", ""},
		{"redaction_class", "'prohibited'", evidence.CodeProhibited},
		{"redaction_class", "'public'", evidence.CodeBadEvent},
		{"redaction_class", "NULL", evidence.CodeBadEvent},
		{"payload", "'[1]'", evidence.CodeBadPayload},
		{"payload", "NULL", evidence.CodeBadPayload},
		{"payload", `jsonb_build_object('text', repeat('x', 262144))`, evidence.CodeBadPayload},
		{"payload", deep(64), ""},
		{"payload", deep(65), evidence.CodeBadPayload},
		{"payload", deep(5000), evidence.CodeBadPayload},
		{"payload", many(4096), ""},
		{"payload", many(4097), evidence.CodeBadPayload},
		{"payload", `'{"redaction_class": "metadata"}'`, evidence.CodeOwnClass},
		{"payload", `'{"redactionClass": "metadata"}'`, evidence.CodeOwnClass},
		{"payload", `'{"tombstone_fence": null}'`, evidence.CodeOwnFence},
		{"payload", `'{"tombstoneFence": null}'`, evidence.CodeOwnFence},
	} {
		args := []string{tt.name + " => " + tt.value}
		for name, value := range good {
			if name != tt.name {
				args = append(args, name+" => "+value)
			}
		}
		var fresh bool
		err := conn.QueryRow(t.Context(), "SELECT evidence.put("+strings.Join(args, ", ")+")").Scan(&fresh)
		if code(translateError(err)) != tt.code || fresh != (tt.code == "") {
			t.Errorf("%s => %s: got %v, %v; want %q", tt.name, tt.value, fresh, err, tt.code)
		}
	}
	rows, err := d.outbox(t).Claim(t.Context(), 10, time.Now().Add(time.Hour))
	if err != nil || len(rows) != 5 {
		t.Fatalf("claim: got %d, %v; want 5", len(rows), err)
	}
	for _, r := range rows {
		if err := evidence.CheckProjectable(r.Event); (err == nil) != (r.Event.Class == evidence.Metadata) {
			t.Errorf("an event that SQL wrote, of class %s: got %v; want it projectable if it is metadata", r.Event.Class, err)
		}
	}
}

// SQL and Go produce the same RFC 8785 canonical form.
func TestCanonicalForm(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	conn := d.connect(t, d.admin)
	if _, err := conn.Exec(t.Context(), "SET search_path = evidence"); err != nil {
		t.Fatal(err)
	}
	rnd := rand.New(rand.NewPCG(rand.Uint64(), 1))
	texts := []string{"", "a", "A", "aa", "é", "z\u007f", "\x01\b\f\n\r\t\"\\/", "\ue000", "\ufb33", "\uffff", "😀", "a\ue000", "a😀", "a\U0010ffff", "\u00ee", "\u00ef", "\u20ac"}
	var value func(depth int) any
	value = func(depth int) any {
		switch n := rnd.IntN(8); {
		case n == 0 && depth > 0:
			list := []any{}
			for range rnd.IntN(4) {
				list = append(list, value(depth-1))
			}
			return list
		case n <= 2 && depth > 0:
			object := map[string]any{}
			for range rnd.IntN(6) {
				object[texts[rnd.IntN(len(texts))]+texts[rnd.IntN(len(texts))]] = value(depth - 1)
			}
			return object
		case n == 3:
			return texts[rnd.IntN(len(texts))]
		case n == 4:
			return []any{nil, true, false}[rnd.IntN(3)]
		case n == 5:
			return json.Number(fmt.Sprintf("%d%se%d", rnd.Int64N(1e6)-5e5, []string{"", ".0", ".50", ".125"}[rnd.IntN(4)], rnd.IntN(40)-20))
		case n == 6:
			return rnd.Int64()
		}
		f := math.Float64frombits(rnd.Uint64())
		if math.IsNaN(f) || math.IsInf(f, 0) {
			return 0
		}
		return f
	}
	documents := []string{`{"n":[0,-0,0.0,-0.0,1.0,100,1e20,1e21,123456789012345678901234,0.000001,0.0000001,5e-324,1.7976931348623157e308,9007199254740993,0.1,1e-7,-1.5e-10,1E+2,1e23,9.5e-7,1e-6,999999999999999900000,-293651.50e15,361068.0e16]}`}
	for range 2000 {
		b, err := json.Marshal(map[string]any{"v": value(5), "w": value(5)})
		if err != nil {
			t.Fatal(err)
		}
		documents = append(documents, string(b))
	}
	for _, doc := range documents {
		want, err := wire.Canonical([]byte(doc))
		if err != nil {
			t.Fatalf("%s: %v", doc, err)
		}
		var got string
		if err := conn.QueryRow(t.Context(), "SELECT canonical($1::jsonb)", doc).Scan(&got); err != nil || got != string(want) {
			t.Errorf("%s:\ngot  %s, %v\nwant %s", doc, got, err, want)
		}
	}
}

// A payload that is valid JSON but that jsonb cannot store is rejected as a bad payload.
func TestPayloadThatCannotBeStored(t *testing.T) {
	t.Parallel()
	e := event(0)
	e.Payload = []byte(`{"text":"\u0000"}`)
	if _, err := migrated(t).producer(t).Put(t.Context(), []evidence.Event{e}); code(err) != evidence.CodeBadPayload {
		t.Errorf("got %v; want %s", err, evidence.CodeBadPayload)
	}
}
