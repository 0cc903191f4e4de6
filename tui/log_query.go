package tui

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/input"
)

// logFilterHint is displayed while the log's filter is being typed.
const logFilterHint = "text, since:12h, until:today 06:00, actor:NAME, host:NAME"

// logQuery is a parsed filter of the log.
type logQuery struct {
	text  string          // matched here, because it may be part of a summary
	scope admin.LogFilter // applied by the relay
	err   error           // error from a malformed time, which is ignored
}

// maxTimeWords is the most words that a time in a filter can have.
const maxTimeWords = 6

// parseLogQuery separates since:TIME, until:TIME, actor:NAME and host:NAME from the search text.
func parseLogQuery(filter string, now time.Time) (q logQuery) {
	times := map[string]*time.Time{"since": &q.scope.Since, "until": &q.scope.Until}
	names := map[string]*string{"actor": &q.scope.Actor, "by": &q.scope.Actor, "host": &q.scope.Host}
	var text []string
	for words := strings.Split(filter, " "); len(words) > 0; words = words[1:] {
		name, value, found := strings.Cut(words[0], ":")
		switch name = strings.ToLower(name); {
		case value != "" && names[name] != nil:
			*names[name] = value
		case found && times[name] != nil:
			words[0] = value
			at, n, err := parseLeadingTime(words, now)
			if err != nil {
				q.err = fmt.Errorf("%s is ignored: %w", name, err)
			}
			*times[name], words = at, words[n-1:]
		default:
			text = append(text, words[0])
		}
	}
	q.text = strings.TrimSpace(strings.Join(text, " "))
	return q
}

// parseLeadingTime parses as many words as form a time, and returns their number, at least 1.
func parseLeadingTime(words []string, now time.Time) (at time.Time, n int, err error) {
	for n = min(len(words), maxTimeWords); ; n-- {
		if at, err = input.Past(strings.Join(words[:n], " "), now); err == nil || n == 1 {
			return at, n, err
		}
	}
}
