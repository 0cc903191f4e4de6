package screens

import "github.com/agentmbx/agentmbx/tui/internal/widget"

// The keys that mean the same on several screens. Every other key is declared in its action.
var (
	keyBlock   = widget.Bind("block", "b")
	keyUnblock = widget.Bind("unblock", "u")
	keyRevoke  = widget.Bind("revoke", "x")
	keyCreate  = widget.Bind("create", "n")
	keyAdd     = widget.Bind("add", "a")
	keyHold    = widget.Bind("hold", "h")
	keyRelease = widget.Bind("release", "l")
	keyDiscard = widget.Bind("discard", "x")
	keyResend  = widget.Bind("resend", "s")
	keySort    = widget.Bind("sort", "s")
	keyState   = widget.Bind("state", "o")
	keySenders = widget.Bind("by sender", "o")

	keyNextStep    = widget.Bind("next step", "n")
	keyAcknowledge = widget.Bind("acknowledge", "a")
)
