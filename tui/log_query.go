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
	names := map[string]*string{"actor": &q.scope.Actor, "by": &q.scope.Actor, "host": &q.scope.Host}
	q.text, q.err = parseScope(filter, now, names, &q.scope.Since, &q.scope.Until)
	return q
}

// parseScope stores the values of since:TIME, until:TIME and NAME:VALUE for each of names,
// and returns the other words. It continues after a malformed time.
func parseScope(filter string, now time.Time, names map[string]*string, since, until *time.Time) (rest string, errTime error) {
	times := map[string]*time.Time{"since": since, "until": until}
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
				errTime = fmt.Errorf("%s is ignored: %w", name, err)
			}
			*times[name], words = at, words[n-1:]
		default:
			text = append(text, words[0])
		}
	}
	return strings.TrimSpace(strings.Join(text, " ")), errTime
}

// parseLeadingTime parses as many words as form a time, and returns their number, at least 1.
func parseLeadingTime(words []string, now time.Time) (at time.Time, n int, err error) {
	for n = min(len(words), maxTimeWords); ; n-- {
		if at, err = input.Past(strings.Join(words[:n], " "), now); err == nil || n == 1 {
			return at, n, err
		}
	}
}
