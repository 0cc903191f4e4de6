package describe

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// HostLabel formats a host as "name (fingerprint)".
func HostLabel(h admin.Host) string {
	return fmt.Sprintf("%s (%s)", cmp.Or(h.Name, "-"), h.Fingerprint)
}

// HostState returns admin.StateLive, admin.StateBlocked or admin.StateRevoked.
func HostState(h admin.Enrolment) string {
	switch {
	case !h.RevokedAt.IsZero():
		return admin.StateRevoked
	case h.Denial != nil || h.AccountBlocked:
		return admin.StateBlocked
	case !h.LeftAt.IsZero():
		return "left"
	}
	return admin.StateLive
}

// blockedWithAccount is advice, but shares its label with a denial's reason.
const blockedWithAccount = "with its account: see agentmbx relay admin accounts"

// Host describes a host's enrolment and history.
func (d Describer) Host(h admin.Enrolment) (list Facts) {
	list.add("host", HostLabel(h.Host))
	list.add("key", h.Key.String())
	list.addAs(criticalIf(HostState(h) != admin.StateLive), "state", HostState(h))
	list.addAs(presenceSeverity(h), "presence", d.presence(h.Presence))
	list.add("version", h.Version)
	if h.Watch.AfterSeconds > 0 {
		list.add("watched", "an alert follows if it is offline for "+Watch(h.Watch))
	}
	if h.Denial != nil {
		list.addAs(health.Critical, "blocked", Denial(*h.Denial))
	}
	if h.AccountBlocked {
		list.addAs(health.Critical, "blocked", blockedWithAccount)
	}
	list.add("owner (claim)", h.OwnerFP)
	list.add("account", h.Account)
	list.add("organisation", h.Org)
	list.add("client id", h.ClientID)
	list.add("authorized by", h.AuthorizedBy)
	list.add("enrolled", d.Time(h.EnrolledAt))
	list.addAs(criticalIf(h.SessionOver), "session", d.session(h))
	list.add("revoked", d.timeIfSet(h.RevokedAt))
	list.add("last seen", d.Time(h.LastSeen))
	senders := "no list"
	if h.Senders != nil {
		senders = fmt.Sprint(*h.Senders)
	}
	list.add("allowed senders", senders)
	list.add("queue", display.Plural(h.Items, "item")+", "+display.Size(h.Bytes))
	for _, f := range historyFields(h, d.Time) {
		list.add(f[0], f[1])
	}
	return list
}

// session describes when a host must enrol again.
func (d Describer) session(h admin.Enrolment) string {
	switch {
	case !h.RevokedAt.IsZero():
		return ""
	case !h.Deadline.IsZero():
		return "that of a job, whose deadline is " + display.Time(h.Deadline)
	case h.SessionOver && h.SessionEnds.IsZero():
		return "none: the host must enrol with an account token"
	case h.SessionOver:
		return fmt.Sprintf("expired at %s: the host must enrol again", display.Time(h.SessionEnds))
	case h.SessionEnds.IsZero():
		return "does not expire"
	}
	return fmt.Sprintf("expires at %s, in %s", display.Time(h.SessionEnds), h.SessionEnds.Sub(d.Now).Round(time.Second))
}

// Denial describes a denial in one line: how long it lasts, who added it and why.
func Denial(n admin.Denial) string {
	until, client := "until it is removed", ""
	if !n.Until.IsZero() {
		until = "until " + display.Time(n.Until)
	}
	if n.ClientID != "" {
		client = " of client " + n.ClientID
	}
	return fmt.Sprintf("%s, by %s: %s (denial %d%s)", until, n.Source, cmp.Or(n.Reason, "-"), n.ID, client)
}

// DenialSubject names the host or client that a denial blocks. h is zero if it names only a client.
func DenialSubject(h admin.Host, clientID string) string {
	host := h.Fingerprint
	if h.Name != "" {
		host = HostLabel(h)
	}
	switch {
	case host == "":
		return "client " + clientID
	case clientID != "":
		return host + " as client " + clientID
	}
	return host
}

// HostChange describes the result of blocking or revoking a host. verb is "block" or "revoke".
func HostChange(r admin.HostResult, verb string) string {
	host, past := HostLabel(r.Enrolment.Host), map[string]string{"block": "blocked", "revoke": "revoked"}[verb]
	text := past + " " + host
	if r.DryRun {
		text = "would " + verb + " " + host
	}
	switch n := r.Enrolment.Denial; {
	case !r.Changed:
		return host + " is already " + past
	case verb == "block" && n != nil:
		return text + ", " + Denial(*n)
	}
	return text
}

// NewInvite returns the secret of a new invite, and lines that say how to use it. The secret is
// a link for "agentmbx join" if link is set and the relay has made one, and otherwise a token.
func NewInvite(r admin.InviteResult, link bool) (secret string, advice []string) {
	if r.Invite.Jobs {
		secret = r.Token
		if link && r.Link != "" {
			secret = r.Link
		}
		return secret, []string{"It is shown only once. On the host that serves the jobs, run this and paste it:", "  agentmbx pair --jobs 5 --invite -"}
	}
	if link && r.Link != "" {
		return r.Link, []string{"The link is shown only once. On the host, run agentmbx join and paste it."}
	}
	advice = []string{"The token is shown only once. On the host, run this and paste it:",
		"  agentmbx relay set URL --key KEY --invite -",
		"KEY is the relay key that agentmbx relay status shows."}
	if r.Link == "" {
		advice = append(advice, "To get a link for agentmbx join instead, set MBX_RELAY_PUBLIC_URL on the relay.")
	}
	return r.Token, advice
}

// Credentials describes the credentials that a revocation of the hosts would leave at their accounts
// issuer. It returns "" if there are none.
func Credentials(hosts []admin.Enrolment) string {
	var clients []string
	for _, h := range hosts {
		if h.ClientID != "" {
			clients = append(clients, h.ClientID)
		}
	}
	switch len(clients) {
	case 0:
		return ""
	case 1:
		return "this does not revoke the credential at the accounts issuer (client ID " + clients[0] + ")"
	}
	return fmt.Sprintf("this does not revoke the credentials of %s at the accounts issuer: the result lists their client IDs", display.Plural(len(clients), "host"))
}

// SignInHeirs warns that revoking a host that has left may revoke a second one. It returns "" if
// none of the hosts has left an account.
func SignInHeirs(hosts []admin.Enrolment) string {
	for _, h := range hosts {
		if h.Account != "" && !h.LeftAt.IsZero() {
			return "this also revokes any host that has enrolled with the same sign-in since this one left"
		}
	}
	return ""
}

// StolenInviteNotes returns a line for each invite that admitted the host and was open.
func StolenInviteNotes(r admin.StolenResult) (lines []string) {
	verb := "revoked"
	if r.DryRun {
		verb = "would revoke"
	}
	for _, i := range r.RevokedInvites {
		lines = append(lines, fmt.Sprintf("%s invite %s, which admitted it and had %s left: other hosts need a new one",
			verb, i.ID, usesLeft(i)))
	}
	for _, i := range r.Invites {
		lines = append(lines, fmt.Sprintf("admitted by invite %s, which has %s left: run agentmbx relay admin invites revoke %[1]s --reason stolen",
			i.ID, usesLeft(i)))
	}
	return lines
}

func usesLeft(i relay.Invite) string {
	if i.Jobs {
		return "unlimited uses for jobs"
	}
	return display.Plural(i.MaxUses-i.Uses, "use")
}

// InviteUses returns an invite's uses and their limit, or "jobs" if it counts none.
func InviteUses(i relay.Invite) string {
	if i.Jobs {
		return "jobs"
	}
	return fmt.Sprintf("%d/%d", i.Uses, i.MaxUses)
}

// StolenAdvice returns lines that name the invites and the peers, and say what to do about them.
// The names are untrusted text.
func StolenAdvice(r admin.StolenResult) []string {
	lines := StolenInviteNotes(r)
	for _, p := range r.Peers {
		lines = append(lines, fmt.Sprintf("still trusted by %s (%s)", p.Name, p.Fingerprint))
	}
	return append(lines, "a peer pauses it at its next sync, if both that peer and the relay run agentmbx 0.13.0 or later",
		"run agentmbx peers remove NAME on every host that is paired with it, listed here or not",
		"in a group, running it on the introducer covers the members that did not pair with it directly",
		"if a new machine has taken over the name, remove it only where the peer still has the old fingerprint")
}

// historyFields returns the host's history as labels and untrusted texts.
func historyFields(e admin.Enrolment, formatTime func(time.Time) string) (fields [][2]string) {
	h := e.HistoryOrZero()
	if h.SentItems > 0 {
		fields = append(fields, [2]string{"sent mail", display.Plural(h.SentItems, "item") + " queued or held"})
	}
	if len(h.FormerNames) > 0 {
		fields = append(fields, [2]string{"former names", strings.Join(h.FormerNames, ", ")})
	}
	if !e.RotatedTo.Key.IsZero() {
		fields = append(fields, [2]string{"rotated to", e.RotatedTo.Fingerprint})
	}
	for _, k := range h.Rotations {
		fields = append(fields, [2]string{"former key", k.Fingerprint + ", rotated " + formatTime(k.RotatedAt)})
	}
	return fields
}
