package describe

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Queue describes a host's queue.
func (d Describer) Queue(q admin.Queue) (list Facts) {
	state := admin.StateLive
	if !q.Live {
		state = "gone" // revoked, or never enrolled here
	}
	list.add("host", HostLabel(q.Target))
	list.add("key", q.Target.Key.String())
	list.addAs(criticalIf(!q.Live), "state", state)
	list.add("presence", d.presence(q.Presence))
	list.add("version", q.Version)
	list.add("account", q.Account)
	list.add("items", fmt.Sprintf("%d, %s", q.Items, display.Size(q.Bytes)))
	list.add("held", fmt.Sprintf("%d of them, %s", q.HeldItems, display.Size(q.HeldBytes)))
	list.add("oldest", d.Time(q.Oldest))
	list.add("last seen", d.timeIfSet(q.LastSeen))
	list.add("head", fmt.Sprint(q.Head))
	list.add("acked", fmt.Sprint(q.Acked))
	list.add("quota", fmt.Sprintf("%s, %d%% used", admin.QuotaText(q.Limit), q.Percent))
	return list
}

// Item describes a queued or held item.
func (d Describer) Item(it admin.Item) (list Facts) {
	list.add("target", HostLabel(it.TargetHost))
	list.add("seq", fmt.Sprint(it.Seq))
	list.add("id", it.ID)
	list.add("kind", it.Kind)
	list.add("sender", HostLabel(it.Sender))
	list.add("sent as", it.SenderHost)
	list.add("sha256", it.Hash)
	list.add("bytes", display.Size(it.Bytes))
	list.add("accepted", d.Time(it.AcceptedAt))
	list.add("expires", d.Time(it.ExpiresAt))
	if h := it.Held; h != nil {
		list.addAs(health.Warning, "held", fmt.Sprintf("%s by %s: %s", display.Time(h.At), h.Actor, cmp.Or(h.Reason, "-")))
	}
	return list
}

// Quarantined describes an entry of the quarantine. "seq" is the ID of a refused push.
func (d Describer) Quarantined(q admin.Quarantined) (list Facts) {
	list.add("kind", q.Kind)
	switch it, r := q.Item, q.Refusal; {
	case it != nil:
		held := cmp.Or(it.Held, &admin.Hold{})
		list.add("host", it.TargetHost.Name)
		list.add("target", it.TargetHost.Fingerprint)
		list.add("seq", fmt.Sprint(it.Seq))
		list.add("item", it.ID)
		list.add("sender", cmp.Or(it.Sender.Name, it.SenderHost, it.Sender.Fingerprint))
		list.add("since", d.Time(held.At))
		list.add("by", held.Actor)
		list.add("reason", held.Reason)
	case r != nil:
		list.add("seq", fmt.Sprint(r.ID))
		list.add("item", r.ItemID)
		list.add("sender", HostLabel(admin.Host{Name: r.Name, Fingerprint: r.Sender.Fingerprint()}))
		list.add("since", d.Time(r.At))
		list.add("reason", fmt.Sprintf("%s (%s)", r.Reason, display.PluralOf(r.Count, "push", "pushes")))
	}
	return list
}

// RouteTarget names the target of a push, which may be unknown to the relay.
func RouteTarget(r admin.Route) string {
	if r.Target.Key.IsZero() {
		return r.To()
	}
	return HostLabel(r.Target)
}

// CopyState returns the word for the state of a traced item. On a host, "acked" means that a
// mailbox has finished a message, so an item that has only reached the host is "fetched".
func CopyState(state string) string {
	if state == store.CopyAcked {
		return "fetched"
	}
	return state
}

// CompletedID returns a sentence with the ID of a trace if only a prefix was asked for, and otherwise "".
func CompletedID(t admin.Trace, asked string) string {
	if len(t.ID) <= len(asked) {
		return ""
	}
	return "The full ID is " + t.ID + "."
}

// Traced describes what happened to one copy or receipt of a message.
func (d Describer) Traced(it admin.TracedItem) (list Facts) {
	if it.Recipient != "" {
		list.add("receipt", fmt.Sprintf("for %s, from %s to %s", it.Recipient, it.From(), it.To()))
	} else {
		list.add("target", RouteTarget(it.Route))
		list.add("sender", HostLabel(it.Sender))
	}
	list.add("accepted", d.timeIfSet(it.AcceptedAt))
	if it.Rejection != nil {
		list.add("first rejected", d.timeIfSet(it.Rejection.FirstAt))
	}
	undeliverable := it.Dropped || it.State == admin.StateRejected || it.State == store.CopyHeld
	list.addAs(criticalIf(undeliverable), "state", strings.TrimSuffix(CopyState(it.State)+": "+it.Detail, ": "))
	if it.Seq != 0 {
		list.add("seq", fmt.Sprint(it.Seq))
	}
	return list
}

// Quota describes a limit and its use. An asterisk marks a limit that the operator has set.
func Quota(u relay.QuotaUsage) (list Facts) {
	name := cmp.Or(u.Host.Name, "-")
	switch {
	case u.Kind == relay.QuotaOfAccount:
		name = u.Account
	case u.Kind == relay.QuotaOfSender:
		name = cmp.Or(u.Sender.Name, "-") + " to " + name
	case !u.Host.Live:
		name += " (gone)"
	}
	used, limit := fmt.Sprintf("%d%%", u.Percent), admin.QuotaText(u.Limit)
	if u.Full {
		used += " full"
	}
	if u.Custom == (relay.Quota{}) && u.Kind != relay.QuotaOfSender {
		limit += " (default)"
	}
	list.add("kind", u.Kind)
	list.add("name", name)
	list.add("fingerprint", u.Host.Fingerprint)
	list.add("limit", limit+AndHosts(u.Hosts.Limit))
	if u.Kind == relay.QuotaOfHost {
		list.add("from one sender", admin.QuotaText(u.SenderLimit))
	}
	list.add("items", usage(humanize.Comma, u.Items, u.Limit.Items, u.Custom.Items))
	list.add("bytes", usage(display.Size, u.Bytes, u.Limit.Bytes, u.Custom.Bytes))
	list.addAs(criticalIf(u.NearlyFull()), "used", used)
	list.add("limited separately", allowanceText(u))
	if u.Hosts.Limit > 0 {
		list.add("hosts", usage(humanize.Comma, u.Hosts.Used, u.Hosts.Limit, u.Hosts.Custom))
	}
	return list
}

// AndHosts returns the text that adds a limit of hosts to an account's quota, or "" if there is none.
func AndHosts(limit int64) string {
	if limit == 0 {
		return ""
	}
	return ", and " + display.Plural(limit, "host")
}

func usage(format func(int64) string, used, limit, custom int64) string {
	text := format(used) + "/" + format(limit)
	if custom != 0 {
		text += "*"
	}
	return text
}

// allowanceText describes the mail of an account that has its own limit, or returns "".
func allowanceText(u relay.QuotaUsage) string {
	var parts []string
	if u.Inactive.Items > 0 {
		parts = append(parts, admin.QuotaText(u.Inactive)+" for revoked or denied hosts")
	}
	if u.Unpaired.Items > 0 {
		parts = append(parts, admin.QuotaText(u.Unpaired)+" from unpaired senders")
	}
	return strings.Join(parts, "; ")
}

// OutcomeText returns the text to display for the Problem or Notice of a
// [relay.Outcome]. The values themselves are fixed, because programs compare them.
func OutcomeText(value string) string {
	switch value {
	case relay.ProblemSenderFull:
		return "the notice does not fit in its sender's queue: raise the sender's quota, or retry after the sender pulls"
	case relay.NoticeBefore:
		return "already sent"
	}
	return value
}
