package evidence_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

const line = `{"org_id":"0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001","aggregate_id":"run-7","aggregate_seq":1,"event_type":"run.committed",` +
	`"payload":{"tokens":812},"redaction_class":"metadata","tombstone_fence":{"resource_type":"session","resource_id":"s-1","version":1},"occurred_at":"2026-12-01T09:30:00Z"}`

func TestParse(t *testing.T) {
	e, err := evidence.Parse([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	if e.OrgID != org || e.Aggregate != "run-7" || string(e.Payload) != `{"tokens":812}` || e.Fence.ID != "s-1" || !e.At.Equal(time.Date(2026, 12, 1, 9, 30, 0, 0, time.UTC)) {
		t.Errorf("got %+v; want what the line says", e)
	}
	for _, at := range []string{`"2026-12-01 09:30:00Z"`, `"2026-12-01T10:30:00+0100"`, `"1 Dec 2026 9:30"`, "1796117400"} {
		typed := strings.NewReplacer(`"2026-12-01T09:30:00Z"`, at, `"aggregate_seq":1`, `"aggregate_seq":"1"`).Replace(line)
		if got, err := evidence.Parse([]byte(typed)); err != nil || !reflect.DeepEqual(got, e) {
			t.Errorf("%s: got %+v, %v; want %+v", at, got, err, e)
		}
	}
	tests := []struct{ name, line, want string }{
		{"nothing", ``, "invalid JSON: it ends too early; each line must be one JSON object"},
		{"no object", `[]`, "expected an object of keys and values; each line must be one JSON object"},
		{"a string", `"secret"`, "expected an object of keys and values; each line must be one JSON object"},
		{"a member twice", `{"aggregate_seq":1,"aggregate_seq":2}`, `invalid JSON: "aggregate_seq" is set twice; each line must be one JSON object`},
		{"a mistyped member", strings.Replace(line, "redaction_class", "redaction_clas", 1), `unknown key "redaction_clas"`},
		{"a member of a fence that is none", strings.Replace(line, "resource_id", "resource", 1), `unknown key "resource"`},
		{"a member in capitals", strings.Replace(line, "event_type", "Event_Type", 1), `unknown key "Event_Type"`},
		{"a number as text", strings.Replace(line, `"aggregate_seq":1`, `"aggregate_seq":"secret"`, 1), "aggregate_seq requires an integer"},
		{"a number with a fraction", strings.Replace(line, `"aggregate_seq":1`, `"aggregate_seq":1.5`, 1), "aggregate_seq requires an integer"},
		{"a bad id", strings.Replace(line, "0f9f6d3c-", "secret-", 1), "org_id has the wrong type or format"},
		{"a bad time", strings.Replace(line, "2026-12-01T", "secret", 1), "occurred_at is invalid: expected a time such as 2026-12-01 or 2026-12-01T09:30:00Z"},
		{"a fence's version as text", strings.Replace(line, `"version":1`, `"version":"secret"`, 1), "tombstone_fence/version requires an integer"},
		{"a line without an end", `{"payload":"` + strings.Repeat("a", evidence.MaxLine), "the line has 1048588 bytes; the limit is 1048576"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := evidence.Parse([]byte(tt.line))
			var refused *evidence.RefusedError
			if !errors.As(err, &refused) || refused.Code != evidence.CodeBadEvent || err.Error() != tt.want {
				t.Errorf("got %v; want %s", err, tt.want)
			}
		})
	}
}

// An accepted event is unchanged after it is marshalled, parsed and checked again.
func FuzzParse(f *testing.F) {
	f.Add([]byte(line))
	f.Add([]byte(strings.Replace(line, `{"tokens":812}`, `{"b":[1e3,-0,"\ud83d\ude00"],"a":{"tombstone_fence":1}}`, 1)))
	f.Add([]byte(strings.Replace(line, `"payload":{"tokens":812}`, `"payload":{},"payload_sha256":"44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"`, 1)))
	f.Add([]byte(strings.Replace(line, `metadata`, `prohibited`, 1)))
	f.Add([]byte(`{"payload":{"redaction_class":1}}`))
	now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, doc []byte) {
		e, err := evidence.Parse(doc)
		if err == nil {
			e, err = evidence.Check(e, now)
		}
		if err != nil {
			if refused := new(evidence.RefusedError); !errors.As(err, &refused) || len(err.Error()) > 400 {
				t.Fatalf("got %v; want a short refusal", err)
			}
			return
		}
		stored, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		again, err := evidence.Parse(stored)
		if err == nil {
			again, err = evidence.Check(again, now.Add(time.Hour))
		}
		if err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("got %+v, %v; want %+v", again, err, e)
		}
		if e.Class == evidence.Metadata && e.Fence.Resource == evidence.Session && evidence.CheckProjectable(e) != nil {
			t.Fatalf("got %v; want what may be written to be projectable", evidence.CheckProjectable(e))
		}
	})
}
