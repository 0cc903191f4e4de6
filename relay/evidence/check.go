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

// RefusedError says why an event was not written. Code is stable; the text repeats
// nothing of the payload.
type RefusedError struct {
	Code string // one of the codes below
	Text string
}

func (e *RefusedError) Error() string { return e.Text }

// Codes of refusals at the time of writing.
const (
	CodeBadEvent   = "BAD_EVENT"    // a member is missing or out of its bounds
	CodeBadPayload = "BAD_PAYLOAD"  // the payload is no strict JSON object, or too large
	CodeBadDigest  = "BAD_DIGEST"   // the digest given is not the payload's
	CodeOwnFence   = "OWN_FENCE"    // the payload sets a fence
	CodeOwnClass   = "OWN_CLASS"    // the payload sets a redaction class
	CodeProhibited = "PROHIBITED"   // events of the class may not be stored
	CodeExists     = "EVENT_EXISTS" // another event has its id
)

func refuse(code, format string, args ...any) error {
	return &RefusedError{code, fmt.Sprintf(format, args...)}
}

// reservedMembers are members that a payload may not have: the producer owns what they say.
var reservedMembers = []struct{ name, code string }{
	{"redaction_class", CodeOwnClass}, {"redactionClass", CodeOwnClass},
	{"tombstone_fence", CodeOwnFence}, {"tombstoneFence", CodeOwnFence},
}

// Check is what an event has to pass before an outbox takes it. It answers the
// event as it is stored: with an id, its schema and its payload's digest where the
// producer left them out, and the payload in the form that the digest is of. Its
// errors are *RefusedError.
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
		return e, refuse(CodeBadEvent, "event_type %.60q is unknown: see docs/evidence.md", e.Type)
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

// checkFence says what a fence lacks; nil for one that can be looked up or at least
// was meant for something.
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

// CheckSession refuses what no event can be fenced by. Its errors are *RefusedError.
func CheckSession(org uuid.UUID, session string, version int64) error {
	if org == uuid.Nil || !isValidName(session) || version < 1 {
		return refuse(CodeBadEvent, "a session requires an organisation, an ID of 1 to %d characters without control characters, and a version of at least 1", MaxName)
	}
	return nil
}

func isValidName(s string) bool {
	n := utf8.RuneCountInString(s)
	return n >= 1 && n <= MaxName && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f })
}

// canonicalisePayload checks a payload, and answers its canonical form and the digest of that.
func canonicalisePayload(payload json.RawMessage) (canonical json.RawMessage, digest string, err error) {
	if len(payload) > MaxPayload {
		return nil, "", refuse(CodeBadPayload, "payload has %d bytes; the limit is %d", len(payload), MaxPayload)
	}
	canonical, err = wire.Canonical(payload)
	if err != nil || canonical[0] != '{' || wire.HasLoneSurrogate(canonical) { // the digest is of RFC 8785 JSON
		return nil, "", refuse(CodeBadPayload, "payload must be one JSON object in valid UTF-8, without duplicate members")
	}
	if len(canonical) > MaxPayload { // 1e20 has 21 digits there
		return nil, "", refuse(CodeBadPayload, "payload has %d bytes in canonical form; the limit is %d", len(canonical), MaxPayload)
	}
	if err := checkMembers(canonical); err != nil {
		return nil, "", err
	}
	sum := sha256.Sum256(canonical)
	return canonical, hex.EncodeToString(sum[:]), nil
}

// checkMembers refuses a payload with a reserved member. In canonical form its name is
// written in one way only, so that most payloads need not be parsed for it.
func checkMembers(canonical []byte) error {
	for _, r := range reservedMembers {
		if !bytes.Contains(canonical, []byte(`"`+r.name+`":`)) {
			continue
		}
		var members map[string]json.RawMessage
		if err := json.Unmarshal(canonical, &members); err != nil {
			return refuse(CodeBadPayload, "payload must be a JSON object")
		}
		if _, ok := members[r.name]; ok { // and not deeper down
			return refuse(r.code, "payload must not contain %s: set it on the event instead", r.name)
		}
	}
	return nil
}

// Projectable says why an event, as it stands in an outbox, can never be projected;
// nil when it can. It looks at all that was checked when the event was written: an
// outbox may be reached by others.
func Projectable(e Event) error {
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
