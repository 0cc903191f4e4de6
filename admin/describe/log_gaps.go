package describe

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// shownGaps is how many of the latest gaps are described.
const shownGaps = 5

// LogGaps returns a line for each period that the relay log lacks. gaps is ordered oldest first.
func LogGaps(gaps []restore.LogGap) (lines []string) {
	older := max(len(gaps)-shownGaps, 0)
	if older > 0 {
		lines = append(lines, fmt.Sprintf("The log lacks %s: see agentmbx relay admin log --json", display.Plural(older, "earlier period")))
	}
	for _, g := range gaps[older:] {
		period := "from " + display.Time(g.From) + " to " + display.Time(g.Until)
		if g.From.IsZero() {
			period = "before " + display.Time(g.Until)
		}
		lines = append(lines, "The log lacks entries "+period+", which a restore could not bring back.")
	}
	return lines
}

// unloggedLists has the command that lists each kind of admin.UnloggedChange.
var unloggedLists = map[string]string{
	admin.UnloggedBlock:        "agentmbx relay admin deny --all",
	admin.UnloggedAccountBlock: "agentmbx relay admin accounts --all",
	admin.UnloggedRevocation:   "agentmbx relay admin hosts --state revoked --all",
}

func describeUnattributed(theft admin.TokenTheft) (lines []string) {
	if len(theft.Unattributed) > 0 {
		lines = append(lines, "These blocks and revocations of that time stay in effect. Their actor is unknown, so check each:")
	}
	for _, c := range theft.Unattributed {
		lines = append(lines, "  "+join(": ", display.Time(c.At)+" "+c.Op+" "+unloggedTarget(c), quoteIfAny(c.Reason)))
	}
	for _, op := range slices.Sorted(maps.Keys(theft.UnattributedOmitted)) {
		lines = append(lines, join(": see ", fmt.Sprintf("  and %d more of the kind %s", theft.UnattributedOmitted[op], op), unloggedLists[op]))
	}
	return lines
}

func unloggedTarget(c admin.UnloggedChange) string {
	var parts []string
	switch {
	case c.Name != "":
		parts = append(parts, c.Name+" ("+c.Fingerprint+")")
	case c.Fingerprint != "":
		parts = append(parts, c.Fingerprint)
	}
	if c.ClientID != "" {
		parts = append(parts, fmt.Sprintf("client ID %q", c.ClientID))
	}
	if c.Account != "" {
		parts = append(parts, fmt.Sprintf("account %q", c.Account))
	}
	return strings.Join(parts, ", ")
}

func quoteIfAny(text string) string {
	if text == "" {
		return ""
	}
	return fmt.Sprintf("%q", text)
}
