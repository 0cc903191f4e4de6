package evidence

import (
	"errors"

	"github.com/go-json-experiment/json"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxLine is how long an event may be as JSON: its payload may be written in more
// bytes than its canonical form has.
const MaxLine = 1 << 20

// Parse reads an event as a producer writes it down: one JSON object with the members
// of Event. One that is unknown is refused, since a mistyped redaction_class must not
// go unseen. What the members say is for Check. Its errors are *RefusedError, and
// repeat nothing but the name of a member.
func Parse(line []byte) (Event, error) {
	var e Event
	if len(line) > MaxLine {
		return e, refuse(CodeBadEvent, "%d bytes; want %d at most", len(line), MaxLine)
	}
	if wire.CheckJSON(line) != nil || wire.HasLoneSurrogate(line) {
		return e, refuse(CodeBadEvent, "want one JSON object a line, each member once, valid UTF-8")
	}
	err := json.Unmarshal(line, &e, json.RejectUnknownMembers(true))
	var at *json.SemanticError
	switch {
	case err == nil:
		return e, nil
	case errors.As(err, &at) && errors.Is(err, json.ErrUnknownName):
		return Event{}, refuse(CodeBadEvent, "%.60q is no member of an event", at.JSONPointer.LastToken())
	case errors.As(err, &at) && at.JSONPointer != "":
		return Event{}, refuse(CodeBadEvent, "%.60s: a value of another kind", at.JSONPointer[1:])
	}
	return Event{}, refuse(CodeBadEvent, "want a JSON object with the members of an event")
}
