package describe

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// OwnTokenWarning returns the warning that must come first if a revocation ends the caller's token, or "".
func OwnTokenWarning(r admin.TokenResult) string {
	if !r.EndsCaller {
		return ""
	}
	return "This ends the token that you are using. To keep access, you need another: create it on the relay's machine."
}

// RevokedToken describes the access that ends with a token and the access that stays, and what a stolen
// one has done. r is the result of a.
func RevokedToken(r admin.TokenResult, a admin.RevokeTokenAction) []string {
	lines := slices.Concat(describeEnded(r), Survivors(r, a))
	if r.Stolen != nil {
		lines = append(lines, describeTheft(*r.Stolen)...)
	}
	lines = append(lines, Namesakes(r, a)...)
	if r.Incomplete != "" {
		lines = append(lines, "These lists may be incomplete, so repeat the command: "+r.Incomplete)
	}
	return lines
}

// Namesakes describes the other tokens that the operator may also have meant: those of the revoked
// token's name, and the one that it has replaced.
func Namesakes(r admin.TokenResult, a admin.RevokeTokenAction) (lines []string) {
	if t := r.Predecessor; t != nil && !a.KeepDescendants {
		lines = append(lines, fmt.Sprintf("It has replaced the token %s, from which other tokens or invites descend. To end those too, run: agentmbx relay admin tokens revoke %s", t.Name, t.ID))
	}
	for _, t := range r.Namesakes {
		text := "This does not cover what another token of this name did, which was created at " + display.Time(t.CreatedAt) + ". "
		if a.Stolen {
			lines = append(lines, text+fmt.Sprintf("If that one was stolen, run: agentmbx relay admin tokens revoke %s --stolen", t.ID))
		} else if !a.KeepDescendants {
			lines = append(lines, text+fmt.Sprintf("To end what that one created, run: agentmbx relay admin tokens revoke %s", t.ID))
		}
	}
	return lines
}

// Survivors describes the access that a token has given out, and that outlasts its revocation.
func Survivors(r admin.TokenResult, a admin.RevokeTokenAction) []string {
	active := descendantNames(r, func(t relay.TokenDescendant) bool { return t.State == relay.TokenActive })
	lines := slices.Concat(
		nameList("These tokens were created with it or its descendants, and still work", active),
		nameList("These invites were created with it or its descendants, and are still open", inviteIDs(r, store.InviteOpen)))
	switch {
	case len(lines) == 0 || a.KeepDescendants:
		return lines
	case r.KeepsCaller:
		return append(lines, "The token that you are using stays, with what it created.")
	}
	return append(lines, fmt.Sprintf("This relay's version revokes only the token itself. To end them all, run: agentmbx relay admin tokens revoke %s --stolen", strings.ToLower(a.Name)))
}

// EndedWith returns the names of the descendants and the IDs of the invites that a revocation ends.
func EndedWith(r admin.TokenResult) (tokens, invites []string) {
	return descendantNames(r, func(t relay.TokenDescendant) bool { return t.Changed }), inviteIDs(r, store.InviteRevoked)
}

func describeEnded(r admin.TokenResult) []string {
	also := "Also revoked"
	if r.DryRun {
		also = "This also revokes"
	}
	tokens, invites := EndedWith(r)
	earlier := descendantNames(r, func(t relay.TokenDescendant) bool { return !t.Changed && t.State != relay.TokenActive })
	return slices.Concat(
		nameList(also+" the tokens that descend from it", tokens),
		nameList(also+" the open invites that it or its descendants created", invites),
		nameList("These descendants had already ended", earlier))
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
	lines = slices.Concat(lines, LogGaps(theft.LogGaps), describeUnattributed(theft))
	return append(lines, "Finish the checklist in docs/operate/stolen-laptop.md")
}

func descendantNames(r admin.TokenResult, match func(relay.TokenDescendant) bool) (names []string) {
	for _, t := range r.Descendants {
		if match(t) {
			names = append(names, t.Name)
		}
	}
	return names
}

// inviteIDs returns the IDs of the result's invites that have a state. An invite can be in both lists.
func inviteIDs(r admin.TokenResult, state string) (ids []string) {
	for _, i := range slices.Concat(r.RevokedInvites, r.Invites) {
		if i.State == state && !slices.Contains(ids, i.ID) {
			ids = append(ids, i.ID)
		}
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
