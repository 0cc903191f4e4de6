package admin

import "github.com/agentmbx/agentmbx/relay"

// OutcomeText returns the text to display for the Problem or Notice of a
// [relay.Outcome]. The values themselves are fixed, because programs compare them.
func OutcomeText(value string) string {
	switch value {
	case relay.ProblemSenderFull:
		return "the expiry notice does not fit in its sender's queue: raise the sender's quota, or retry after the sender pulls"
	case relay.NoticeBefore:
		return "already sent"
	}
	return value
}
