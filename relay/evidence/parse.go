package evidence

import (
	"encoding/json/v2"
	"errors"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxLine limits an event's JSON, in bytes. It exceeds MaxPayload because a payload may be
// longer than its canonical form.
const MaxLine = 1 << 20

// Parse decodes an event from one JSON object. It rejects unknown members, so that a
// misspelt redaction_class cannot go unnoticed. Use Check to validate the values. Errors
// are *RefusedError and quote nothing but a member's name. Numbers may be quoted, and
// occurred_at may have any form that [input.Time] accepts.
func Parse(line []byte) (Event, error) {
	var e Event
	if len(line) > MaxLine {
		return e, refuse(CodeBadEvent, "the line has %d bytes; the limit is %d", len(line), MaxLine)
	}
	if bad, ok := errors.AsType[*input.FieldError](input.JSON(line, &e, json.RejectUnknownMembers(true))); ok {
		if bad.Field == "" {
			bad.Text += "; each line must be one JSON object"
		}
		return Event{}, refuse(CodeBadEvent, "%s", bad.Text)
	}
	if wire.CheckJSON(line) != nil || wire.HasLoneSurrogate(line) {
		return Event{}, refuse(CodeBadEvent, "each line must be one JSON object in valid UTF-8, without deep nesting or huge numbers")
	}
	return e, nil
}
