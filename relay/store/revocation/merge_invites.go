package revocation

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// These limits keep an alert short enough for a chat message.
const (
	maxNamedInvites = 5 // of those kept, and of those closed
	maxReasonLength = 40
)

// SettleInvites closes each open invite whose last use or revocation may be missing. It leaves those
// whose state came from an intact replaced store. If trustRecords is set, it also leaves those for
// several uses whose state came from the records. A single-use invite always closes, because one
// uncounted use would let a spent secret work again.
//
// It warns of the invites by their IDs, and returns the same text with their reasons for an alert.
func (m *Merger) SettleInvites(trustRecords bool) (alert string, err error) {
	var invites []store.Policy
	if err := m.Tx.Policies(state.PolicyInvite, "", func(p store.Policy) bool { invites = append(invites, p); return true }); err != nil {
		return "", fmt.Errorf("read the invites: %w", err)
	}
	var replaced, recorded map[string][]string
	if m.Replaced != nil && !m.Replaced.Salvaged {
		replaced = inviteVersions(m.Replaced.Record)
	}
	if trustRecords && len(invites) > 0 && m.recordsAreCurrent() {
		recorded = inviteVersions(m.Records...)
	}
	all := inviteVersions(slices.Concat(m.sources(), []Record{m.own})...)
	var outcome inviteOutcome
	for _, p := range invites {
		id, value := p.Subject, string(p.Value)
		var invite store.Invite
		switch {
		case json.Unmarshal(p.Value, &invite) != nil: // a malformed invite admits no host
		case invite.State(m.At) != store.InviteOpen, slices.Contains(replaced[id], value):
		case invite.IsReusable() && slices.Contains(recorded[id], value) && succeedsAll(invite, all[id]):
			outcome.kept = append(outcome.kept, namedInvite{id, invite.Reason})
		default:
			if err := m.closeInvite(id, invite); err != nil {
				return "", fmt.Errorf("close invite %s: %w", id, err)
			}
			outcome.closed = append(outcome.closed, namedInvite{id, invite.Reason})
		}
	}
	// A warning has no reasons, because a command in it is completed with the caller's flags.
	for _, warning := range outcome.describe(func(i namedInvite) string { return display.Line(i.id) }) {
		m.Warn("%s", warning)
	}
	return strings.Join(outcome.describe(namedInvite.withReason), "; "), nil
}

func (m *Merger) closeInvite(id string, invite store.Invite) error {
	invite.Ended = store.InviteClosed
	value, err := json.Marshal(invite)
	if err != nil {
		return err
	}
	return m.Tx.SetPolicy(store.Policy{Kind: state.PolicyInvite, Subject: id, Value: value, ChangedAt: m.At})
}

// recordsAreCurrent returns false if there is a sign that the records lack more than the last
// seconds: the backup has a change that they lack, or it predates a rekey. The records of a former key
// stop at the rekey, and a thief of that key could have forged them.
func (m *Merger) recordsAreCurrent() bool {
	var all Record // most records hold only the changes since another
	for _, rec := range m.Records {
		all.Revoked, all.Rotations = append(all.Revoked, rec.Revoked...), append(all.Rotations, rec.Rotations...)
		all.Denials, all.Lifted = append(all.Denials, rec.Denials...), append(all.Lifted, rec.Lifted...)
		all.Policies, all.LastDenial = append(all.Policies, rec.Policies...), max(all.LastDenial, rec.LastDenial)
	}
	all.Denials = withoutLifted(all.Denials, all.Lifted)
	return m.BackupKey.IsZero() && all.Lacks(m.own, m.At) == 0
}

// inviteVersions returns the values that the records have for each invite's ID.
func inviteVersions(records ...Record) map[string][]string {
	versions := map[string][]string{}
	for _, rec := range records {
		for _, p := range rec.Policies {
			if p.Kind == state.PolicyInvite {
				versions[p.Subject] = append(versions[p.Subject], p.Value)
			}
		}
	}
	return versions
}

// succeedsAll reports whether an open invite can be a later state of each version. The merge chose it by
// its time, and a store that went back in time may have used it after another had ended it.
func succeedsAll(invite store.Invite, versions []string) bool {
	return !slices.ContainsFunc(versions, func(value string) bool {
		var other store.Invite
		removed := json.Unmarshal([]byte(value), &other) != nil
		return removed || other.Ended != "" || other.Uses > invite.Uses
	})
}

// inviteOutcome lists the open invites that no intact replaced store has confirmed.
type inviteOutcome struct{ kept, closed []namedInvite }

type namedInvite struct{ id, reason string }

// withReason quotes the reason, so that it cannot pass for a part of the alert.
func (i namedInvite) withReason() string {
	if i.reason == "" {
		return display.Line(i.id)
	}
	return display.Line(i.id) + " " + strconv.Quote(display.Label(i.reason, maxReasonLength, '?'))
}

func (o inviteOutcome) describe(name func(namedInvite) string) (texts []string) {
	list := func(invites []namedInvite) string {
		var names []string
		for _, i := range invites[:min(len(invites), maxNamedInvites)] {
			names = append(names, name(i))
		}
		if more := len(invites) - len(names); more > 0 {
			names = append(names, humanize.Comma(int64(more))+" more")
		}
		return display.Plural(len(invites), "open invite") + " (" + strings.Join(names, ", ") + ")"
	}
	if len(o.kept) > 0 {
		texts = append(texts, fmt.Sprintf("kept %s, but a late use or revocation may be missing: check with agentmbx relay admin invites", list(o.kept)))
	}
	if len(o.closed) > 0 {
		texts = append(texts, fmt.Sprintf("closed %s that may have been used or revoked since the backup: create new ones with agentmbx relay admin invites create", list(o.closed)))
	}
	return texts
}
