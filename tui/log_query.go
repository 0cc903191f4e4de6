package tui

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/input"
)

// logFilterHint is displayed while the log's filter is being typed.
const logFilterHint = "text, since:12h, until:2027-01-05T06:00 (UTC)"

// logQuery is a parsed filter of the log.
type logQuery struct {
	text         string
	since, until time.Time // zero for no bound
	err          error     // error from a malformed bound, which is ignored
}

// parseLogQuery separates the words since:TIME and until:TIME from the search text.
func parseLogQuery(filter string, now time.Time) (q logQuery) {
	bounds := map[string]*time.Time{"since": &q.since, "until": &q.until}
	var text []string
	for word := range strings.SplitSeq(filter, " ") {
		name, value, found := strings.Cut(word, ":")
		bound := bounds[strings.ToLower(name)]
		if !found || bound == nil {
			text = append(text, word)
		} else if age, err := input.Duration(value, 0); err == nil && age >= 0 {
			*bound = now.Add(-age)
		} else if *bound, err = input.Time(value); err != nil {
			q.err = fmt.Errorf("%s is ignored: use 12h or 2027-01-05T06:00", name)
		}
	}
	q.text = strings.TrimSpace(strings.Join(text, " "))
	return q
}

func (q logQuery) includesTime(at time.Time) bool {
	return !at.Before(q.since) && (q.until.IsZero() || at.Before(q.until))
}
