package evidence_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// Check rejects each invalid event with the right code.
func TestCheckRefuses(t *testing.T) {
	payload := func(s string) func(*evidence.Event) {
		return func(e *evidence.Event) { e.Payload = json.RawMessage(s) }
	}
	tests := []struct {
		name   string
		change func(*evidence.Event)
		want   string
	}{
		{"no organization", func(e *evidence.Event) { e.OrgID = uuid.Nil }, evidence.CodeBadEvent},
		{"another schema", func(e *evidence.Event) { e.Schema = "evidence.v2" }, evidence.CodeBadEvent},
		{"no type", func(e *evidence.Event) { e.Type = "" }, evidence.CodeBadEvent},
		{"an unknown type", func(e *evidence.Event) { e.Type = "run.deleted" }, evidence.CodeBadEvent},
		{"no aggregate", func(e *evidence.Event) { e.Aggregate = "" }, evidence.CodeBadEvent},
		{"an aggregate that is too long", func(e *evidence.Event) { e.Aggregate = strings.Repeat("é", 201) }, evidence.CodeBadEvent},
		{"an aggregate on two lines", func(e *evidence.Event) { e.Aggregate = "a\nb" }, evidence.CodeBadEvent},
		{"an aggregate that is no text", func(e *evidence.Event) { e.Aggregate = "a\xff" }, evidence.CodeBadEvent},
		{"no place in the aggregate", func(e *evidence.Event) { e.AggregateSeq = 0 }, evidence.CodeBadEvent},
		{"a time before all", func(e *evidence.Event) { e.At = time.Date(1969, 1, 1, 0, 0, 0, 0, time.UTC) }, evidence.CodeBadEvent},
		{"no class", func(e *evidence.Event) { e.Class = "" }, evidence.CodeBadEvent},
		{"an unknown class", func(e *evidence.Event) { e.Class = "public" }, evidence.CodeBadEvent},
		{"a prohibited class", func(e *evidence.Event) { e.Class = evidence.Prohibited }, evidence.CodeProhibited},
		{"no fence", func(e *evidence.Event) { e.Fence = evidence.Fence{} }, evidence.CodeBadEvent},
		{"a fence without a resource", func(e *evidence.Event) { e.Fence.ID = "" }, evidence.CodeBadEvent},
		{"a fence without a version", func(e *evidence.Event) { e.Fence.Version = 0 }, evidence.CodeBadEvent},
		{"no payload", func(e *evidence.Event) { e.Payload = nil }, evidence.CodeBadPayload},
		{"a payload that is no JSON", payload(`{"n":`), evidence.CodeBadPayload},
		{"two payloads", payload(`{} {}`), evidence.CodeBadPayload},
		{"a payload that is a list", payload(`[1]`), evidence.CodeBadPayload},
		{"a payload that is null", payload(`null`), evidence.CodeBadPayload},
		{"a lone surrogate", payload(`{"n":"\ud83d"}`), evidence.CodeBadPayload},
		{"a member twice", payload(`{"n":1,"n":2}`), evidence.CodeBadPayload},
		{"a payload that is no text", payload("{\"n\":\"\xff\"}"), evidence.CodeBadPayload},
		{"a payload that is too large", payload(`{"n":"` + strings.Repeat("a", evidence.MaxPayload) + `"}`), evidence.CodeBadPayload},
		{"a payload that grows too large", payload(`{"n":[` + strings.Repeat("1e20,", evidence.MaxPayload/6) + `1]}`), evidence.CodeBadPayload},
		{"a payload with a class", payload(`{"redaction_class":"metadata"}`), evidence.CodeOwnClass},
		{"a payload with a class, in camels", payload(`{"redactionClass":"metadata"}`), evidence.CodeOwnClass},
		{"a payload with a class, escaped", payload(`{"redaction\u005fclass":"metadata"}`), evidence.CodeOwnClass},
		{"a payload with a fence", payload(`{"tombstone_fence":{}}`), evidence.CodeOwnFence},
		{"a payload with a fence, in camels", payload(`{"tombstoneFence":null}`), evidence.CodeOwnFence},
		{"another digest", func(e *evidence.Event) { e.Digest = strings.Repeat("0", 64) }, evidence.CodeBadDigest},
		{"a digest in capitals", func(e *evidence.Event) {
			e.Digest = "7E3D9DF24A9EE5B01BAC4E8A9EFE1CCA6A4D35F2C1C8B6DCC6A4F4D5A8C1B6F6"
		}, evidence.CodeBadDigest},
		{"another digest scheme", func(e *evidence.Event) { e.DigestScheme = "sha256" }, evidence.CodeBadDigest},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			e := event(1, "alive")
			tt.change(&e)
			_, err := evidence.Check(e, time.Now())
			var refused *evidence.RefusedError
			if !errors.As(err, &refused) || refused.Code != tt.want {
				t.Errorf("got %v; want the code %s", err, tt.want)
			}
			if err != nil && len(err.Error()) > 200 {
				t.Errorf("got a text of %d bytes; want one that repeats no payload", len(err.Error()))
			}
		})
	}
}

// Check fills in optional fields, and checking its result again changes nothing.
func TestCheckFillsIn(t *testing.T) {
	now := time.Date(2026, 12, 1, 9, 30, 0, 123456789, time.FixedZone("", 3600))
	e := event(1, "alive")
	e.ID = uuid.Nil
	e.Payload = json.RawMessage(" {\"b\":1.0,\n\"a\":\"\\u00e9\", \"tool\":{\"redaction_class\":\"its own\"}} ")
	got, err := evidence.Check(e, now)
	if err != nil {
		t.Fatal(err)
	}
	if want := `{"a":"é","b":1,"tool":{"redaction_class":"its own"}}`; string(got.Payload) != want {
		t.Errorf("got payload %s; want %s", got.Payload, want)
	}
	if got.ID.Version() != 7 || got.Schema != "evidence.v1" || got.DigestScheme != "sha256-jcs-v1" || len(got.Digest) != 64 || !got.At.Equal(now.Truncate(time.Millisecond)) {
		t.Errorf("got %+v; want an id, a schema, a digest and a time", got)
	}
	again, err := evidence.Check(got, now.Add(time.Hour))
	if err != nil || again.Digest != got.Digest || again.At != got.At || again.ID != got.ID || string(again.Payload) != string(got.Payload) {
		t.Errorf("got %+v, %v; want the same once more", again, err)
	}
}

// Each case has its own fault and those of all later cases, so CheckProjectable must report
// faults in this order.
func TestProjectableOrder(t *testing.T) {
	good, err := evidence.Check(event(1, "alive"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if err := evidence.CheckProjectable(good); err != nil {
		t.Fatalf("got %v; want nil", err)
	}
	faults := []struct {
		name  string
		spoil func(*evidence.Event)
		want  string
	}{
		{"identity", func(e *evidence.Event) { e.ID = uuid.Nil }, "its organisation, ID, aggregate, schema or type is missing or invalid"},
		{"class", func(e *evidence.Event) { e.Class = evidence.Redacted }, `its redaction class is "redacted": only metadata is projected`},
		{"fence", func(e *evidence.Event) { e.Fence.Version = 0 }, "its fence is invalid: version must be at least 1"},
		{"fence of another kind", func(e *evidence.Event) { e.Fence = evidence.Fence{Resource: "team", ID: "a", Version: 1} }, `its fence has the resource type "team": only session is supported`},
		{"payload", func(e *evidence.Event) { e.Payload = nil }, "it has no payload"},
		{"digest format", func(e *evidence.Event) { e.Digest = "abc" }, "its digest is not a SHA-256 hash"},
		{"digest match", func(e *evidence.Event) { e.Digest = strings.Repeat("0", 64) }, "its payload does not match its digest"},
	}
	for i, tt := range faults {
		t.Run(tt.name, func(t *testing.T) {
			e := good
			for _, later := range []int{6, 5, 4, 3, 2, 1, 0} { // in reverse, so that the earlier fault wins if two change one field
				if later >= i {
					faults[later].spoil(&e)
				}
			}
			if err := evidence.CheckProjectable(e); err == nil || err.Error() != tt.want {
				t.Errorf("got %v; want %s", err, tt.want)
			}
		})
	}
}

func TestOnlyMetadataIsProjectable(t *testing.T) {
	for _, c := range []evidence.Class{"", evidence.Redacted, evidence.Unclassified, evidence.Prohibited, "public", "METADATA"} {
		e, err := evidence.Check(event(1, "alive"), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		e.Class = c
		if evidence.CheckProjectable(e) == nil {
			t.Errorf("%q: got nil; want an error", c)
		}
	}
}
