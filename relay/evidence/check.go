package evidence

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// RefusedError reports why an event was not written. Code is stable. The text never quotes
// the payload.
type RefusedError struct {
	Code string // one of the codes below
	Text string
}

func (e *RefusedError) Error() string { return e.Text }

// The values of RefusedError.Code.
const (
	CodeBadEvent   = "BAD_EVENT"    // a field is missing or out of range
	CodeBadPayload = "BAD_PAYLOAD"  // the payload is not a strict JSON object, or is too large
	CodeBadDigest  = "BAD_DIGEST"   // the given digest does not match the payload
	CodeOwnFence   = "OWN_FENCE"    // the payload sets a fence
	CodeOwnClass   = "OWN_CLASS"    // the payload sets a redaction class
	CodeProhibited = "PROHIBITED"   // the event's class must not be stored
	CodeExists     = "EVENT_EXISTS" // a different event has the same ID
)

func refuse(code, format string, args ...any) error {
	return &RefusedError{code, fmt.Sprintf(format, args...)}
}

// reservedMembers lists the names that a payload must not use, because only the producer
// may set those values.
var reservedMembers = []struct{ name, code string }{
	{"redaction_class", CodeOwnClass}, {"redactionClass", CodeOwnClass},
	{"tombstone_fence", CodeOwnFence}, {"tombstoneFence", CodeOwnFence},
}

// Check validates an event before an outbox stores it, and returns it in its stored form.
// It fills in a missing ID, schema, time and digest, and makes the payload canonical. An
// invalid event gives a *RefusedError.
func Check(e Event, now time.Time) (Event, error) {
	if e.ID == uuid.Nil {
		id, err := uuid.NewV7()
		if err != nil {
			return e, err
		}
		e.ID = id
	}
	e.Schema = cmp.Or(e.Schema, Schema)
	if e.At.IsZero() {
		e.At = now
	}
	e.At = e.At.UTC().Truncate(time.Millisecond)
	switch {
	case e.OrgID == uuid.Nil:
		return e, refuse(CodeBadEvent, "org_id must be the organisation's UUID")
	case e.Schema != Schema:
		return e, refuse(CodeBadEvent, "schema must be %s", Schema)
	case !slices.Contains(Types, e.Type):
		return e, refuse(CodeBadEvent, "event_type %.60q is unknown: see docs/integrations/evidence.md", e.Type)
	case !isValidName(e.Aggregate):
		return e, refuse(CodeBadEvent, "aggregate_id must have 1 to %d characters", MaxName)
	case e.AggregateSeq < 1:
		return e, refuse(CodeBadEvent, "aggregate_seq must be at least 1")
	case e.At.Year() < 1970 || e.At.Year() > 9999:
		return e, refuse(CodeBadEvent, "occurred_at must be in the years 1970 to 9999")
	}
	if err := checkClass(e.Class); err != nil {
		return e, err
	}
	if err := checkFence(e.Fence); err != nil {
		return e, refuse(CodeBadEvent, "tombstone_fence: %v", err)
	}
	payload, digest, err := canonicalisePayload(e.Payload)
	if err != nil {
		return e, err
	}
	e.Payload = payload
	e.DigestScheme = cmp.Or(e.DigestScheme, DigestScheme)
	switch {
	case e.DigestScheme != DigestScheme:
		return e, refuse(CodeBadDigest, "digest_scheme must be %s", DigestScheme)
	case e.Digest == "":
		e.Digest = digest
	case e.Digest != digest:
		return e, refuse(CodeBadDigest, "payload_sha256 does not match the payload: omit it to have it computed")
	}
	return e, nil
}

func checkClass(c Class) error {
	switch c {
	case Metadata, Redacted, Unclassified:
		return nil
	case Prohibited:
		return refuse(CodeProhibited, "redaction_class is prohibited: such events are never stored")
	}
	return refuse(CodeBadEvent, "redaction_class must be %s, %s or %s", Metadata, Redacted, Unclassified)
}

// checkFence returns an error if a field of f is missing or invalid. It accepts any resource type.
func checkFence(f Fence) error {
	switch {
	case !isValidName(f.Resource):
		return errors.New("resource_type is missing or invalid")
	case !isValidName(f.ID):
		return fmt.Errorf("resource_id must have 1 to %d characters", MaxName)
	case f.Version < 1:
		return errors.New("version must be at least 1")
	}
	return nil
}

// CheckSession returns a *RefusedError unless its arguments identify a valid session.
func CheckSession(org uuid.UUID, session string, version int64) error {
	if org == uuid.Nil || !isValidName(session) || version < 1 {
		return refuse(CodeBadEvent, "a session requires an organisation, an ID of 1 to %d characters without control characters, and a version of at least 1", MaxName)
	}
	return nil
}

func isValidName(s string) bool {
	n := utf8.RuneCountInString(s)
	isControl := func(r rune) bool { return r < ' ' || r == 0x7f }
	return n >= 1 && n <= MaxName && utf8.ValidString(s) && !strings.ContainsFunc(s, isControl)
}

// canonicalisePayload validates a payload and returns its canonical form and that form's digest.
func canonicalisePayload(payload json.RawMessage) (canonical json.RawMessage, digest string, err error) {
	if len(payload) > MaxPayload {
		return nil, "", refuse(CodeBadPayload, "payload has %d bytes; the limit is %d", len(payload), MaxPayload)
	}
	canonical, err = wire.Canonical(payload)
	if err != nil || canonical[0] != '{' || wire.HasLoneSurrogate(canonical) { // RFC 8785 forbids lone surrogates
		return nil, "", refuse(CodeBadPayload, "payload must be one JSON object in valid UTF-8, without duplicate members")
	}
	if len(canonical) > MaxPayload { // the canonical form can be longer: 1e20 becomes 21 digits
		return nil, "", refuse(CodeBadPayload, "payload has %d bytes in canonical form; the limit is %d", len(canonical), MaxPayload)
	}
	if err := checkMembers(canonical); err != nil {
		return nil, "", err
	}
	sum := sha256.Sum256(canonical)
	return canonical, hex.EncodeToString(sum[:]), nil
}

// checkMembers rejects a payload that has a reserved member. A name has only one canonical
// spelling, so a substring search spares most payloads from being parsed.
func checkMembers(canonical []byte) error {
	for _, r := range reservedMembers {
		if !bytes.Contains(canonical, []byte(`"`+r.name+`":`)) {
			continue
		}
		var members map[string]json.RawMessage
		if err := json.Unmarshal(canonical, &members); err != nil {
			return refuse(CodeBadPayload, "payload must be a JSON object")
		}
		if _, ok := members[r.name]; ok { // only top-level members are reserved
			return refuse(r.code, "payload must not contain %s: set it on the event instead", r.name)
		}
	}
	return nil
}

// CheckProjectable returns the reason why a stored event can never be projected, or nil. It
// validates the event again, because other programs may write to the outbox.
func CheckProjectable(e Event) error {
	switch {
	case e.OrgID == uuid.Nil || e.ID == uuid.Nil || !isValidName(e.Aggregate) || e.AggregateSeq < 1 || e.Schema != Schema || e.Type == "":
		return errors.New("its organisation, ID, aggregate, schema or type is missing or invalid")
	case e.Class != Metadata:
		return fmt.Errorf("its redaction class is %.40q: only %s is projected", e.Class, Metadata)
	}
	if err := checkFence(e.Fence); err != nil {
		return fmt.Errorf("its fence is invalid: %w", err)
	}
	if e.Fence.Resource != Session {
		return fmt.Errorf("its fence has the resource type %.40q: only %s is supported", e.Fence.Resource, Session)
	}
	if len(e.Payload) == 0 {
		return errors.New("it has no payload")
	}
	if e.DigestScheme != DigestScheme {
		return fmt.Errorf("its digest scheme %.40q is not supported", e.DigestScheme)
	}
	if d, err := hex.DecodeString(e.Digest); err != nil || len(d) != sha256.Size {
		return errors.New("its digest is not a SHA-256 hash")
	}
	_, digest, err := canonicalisePayload(e.Payload)
	if err != nil {
		return err
	}
	if digest != e.Digest {
		return errors.New("its payload does not match its digest")
	}
	return nil
}
