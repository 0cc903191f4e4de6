package evidence

import (
	"errors"

	"github.com/go-json-experiment/json"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxLine limits an event's JSON, in bytes. It exceeds MaxPayload because a payload may be
// longer than its canonical form.
const MaxLine = 1 << 20

// Parse decodes an event from one JSON object. It rejects unknown members, so that a
// misspelt redaction_class cannot go unnoticed. Use Check to validate the values. Errors
// are *RefusedError and quote nothing but a member's name.
func Parse(line []byte) (Event, error) {
	var e Event
	if len(line) > MaxLine {
		return e, refuse(CodeBadEvent, "the line has %d bytes; the limit is %d", len(line), MaxLine)
	}
	if wire.CheckJSON(line) != nil || wire.HasLoneSurrogate(line) {
		return e, refuse(CodeBadEvent, "each line must be one JSON object in valid UTF-8, without duplicate members")
	}
	err := json.Unmarshal(line, &e, json.RejectUnknownMembers(true))
	var at *json.SemanticError
	switch {
	case err == nil:
		return e, nil
	case errors.As(err, &at) && errors.Is(err, json.ErrUnknownName):
		return Event{}, refuse(CodeBadEvent, "unknown member %.60q", at.JSONPointer.LastToken())
	case errors.As(err, &at) && at.JSONPointer != "":
		return Event{}, refuse(CodeBadEvent, "%.60s has the wrong type or format", at.JSONPointer[1:])
	}
	return Event{}, refuse(CodeBadEvent, "an event must be a JSON object")
}
