package describe

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// OwnTokenWarning returns the warning that must come first if a revocation ends the caller's token, or "".
func OwnTokenWarning(r admin.TokenResult) string {
	if !r.EndsCaller {
		return ""
	}
	return "This ends the token that you are using. To keep access, you need another: create it on the relay's machine."
}

// RevokedToken describes the access that a revoked token has given out, and what a stolen one has
// done. name is the name or ID that the operator gave.
func RevokedToken(r admin.TokenResult, name string) (lines []string) {
	if r.Stolen == nil {
		lines = describeSurvivors(r, name)
	} else {
		lines = slices.Concat(describeEnded(r), describeTheft(*r.Stolen))
	}
	lines = append(lines, Namesakes(r)...)
	if r.Incomplete != "" {
		lines = append(lines, "These lists may be incomplete, so repeat the command: "+r.Incomplete)
	}
	return lines
}

// Namesakes describes the other tokens that the operator may have meant by a revoked token's name.
func Namesakes(r admin.TokenResult) (lines []string) {
	for _, t := range r.Namesakes {
		lines = append(lines, fmt.Sprintf("This does not cover what another token of this name did, which was created at %s. If that one was stolen, run: agentmbx relay admin tokens revoke %s --stolen",
			display.Time(t.CreatedAt), t.ID))
	}
	return lines
}

// describeSurvivors describes the access that outlasts an ordinary revocation.
func describeSurvivors(r admin.TokenResult, name string) []string {
	isOlderRelay := len(r.Descendants) == 0 && len(r.Namesakes) == 0
	if isOlderRelay && len(r.Created) > 0 {
		return nameList("These tokens were created with it, and still work", r.Created)
	}
	active, ended := splitDescendants(r, func(t relay.TokenDescendant) bool { return t.State == relay.TokenActive })
	lines := slices.Concat(
		nameList("These tokens were created with it or its descendants, and still work", active),
		nameList("These invites were created with it or its descendants, and are still open", inviteIDs(r)),
		nameList("These descendants no longer work", ended))
	if len(active) > 0 || len(r.Invites) > 0 {
		lines = append(lines, "If it was stolen, end them all: agentmbx relay admin tokens revoke "+name+" --stolen")
	}
	return lines
}

// describeEnded describes the access that ends with a stolen token.
func describeEnded(r admin.TokenResult) []string {
	also := "Also revoked"
	if r.DryRun {
		also = "This also revokes"
	}
	revoked, earlier := splitDescendants(r, func(t relay.TokenDescendant) bool { return t.Changed })
	return slices.Concat(
		nameList(also+" the tokens that descend from it", revoked),
		nameList(also+" the open invites that it or its descendants created", inviteIDs(r)),
		nameList("These descendants were already revoked", earlier))
}

func describeTheft(theft admin.TokenTheft) (lines []string) {
	if len(theft.Hosts) > 0 {
		lines = append(lines, "It or its descendants admitted these hosts, which keep their access. Revoke those that you do not know:")
	}
	for _, h := range theft.Hosts {
		lines = append(lines, fmt.Sprintf("  %s (%s), at %s by %s", cmp.Or(h.Name, "-"), h.Fingerprint, display.Time(h.Since), h.Actor))
	}
	if len(theft.Changes) > 0 {
		lines = append(lines, "It or its descendants also did the following, which stays in effect:")
	}
	for _, c := range theft.Changes {
		lines = append(lines, fmt.Sprintf("  %s %s by %s: %s", display.Time(c.At), c.Op, c.Actor, c.Summary))
	}
	for _, op := range slices.Sorted(maps.Keys(theft.Omitted)) {
		lines = append(lines, fmt.Sprintf("  and %s: see agentmbx relay admin log --op %s", display.PluralOf(theft.Omitted[op], "older entry", "older entries"), op))
	}
	return append(lines, "Finish the checklist in docs/operate/admin.md#an-admin-laptop-was-stolen")
}

// splitDescendants returns the names of the descendants that match, and of the others.
func splitDescendants(r admin.TokenResult, match func(relay.TokenDescendant) bool) (matching, others []string) {
	for _, t := range r.Descendants {
		if match(t) {
			matching = append(matching, t.Name)
		} else {
			others = append(others, t.Name)
		}
	}
	return matching, others
}

func inviteIDs(r admin.TokenResult) (ids []string) {
	for _, i := range r.Invites {
		ids = append(ids, i.ID)
	}
	return ids
}

// nameList returns one line, or none if there are no names.
func nameList(text string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{text + ": " + strings.Join(names, ", ")}
}
