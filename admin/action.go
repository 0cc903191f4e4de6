package admin

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Action is the actor and reason of an admin action. Actor is required and has at most
// 200 bytes; Reason has at most 1000. Each is one line without control characters.
type Action struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
}

// SSHActor starts the actor of a caller that uses an SSH context. The user's name on the server follows.
const SSHActor = "ssh:"

// Plan describes what a call would do.
type Plan struct {
	DryRun bool   `json:"dry_run"` // always true
	Effect string `json:"effect"`  // completes the sentence "It would"
}

// Validate checks the actor and the reason. Actions that restrict a host or its mail
// require a reason.
func (a Action) Validate(needsReason bool) error {
	switch {
	case strings.TrimSpace(a.Actor) == "" || len(a.Actor) > 200 || len(a.Reason) > 1000 || !utf8.ValidString(a.Actor+a.Reason):
		return fmt.Errorf("%w: the actor must be 1 to 200 bytes and the reason at most 1000 bytes of UTF-8", errkind.ErrBadRequest)
	case strings.ContainsFunc(a.Actor+a.Reason, IsControlChar):
		return fmt.Errorf("%w: the actor and the reason must each be one line, without control characters", errkind.ErrBadRequest)
	case needsReason && strings.TrimSpace(a.Reason) == "":
		return fmt.Errorf("%w: this action requires a reason", errkind.ErrBadRequest)
	}
	return nil
}

func (a Action) ForRelay(dry bool) relay.Action {
	return relay.Action{Actor: a.Actor, Reason: a.Reason, Dry: dry}
}

// IsControlChar reports whether r could change how the relay log or an alert is displayed.
// That covers control characters, line separators and bidirectional marks.
func IsControlChar(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}
