package storetest

import (
	"github.com/agentmbx/agentmbx/relay/store"
)

// writeAccounts writes the facts about credentials and deny lists.
func (f *factWriter) writeAccounts(sc Scope) {
	for _, c := range sc.Clients {
		list, err := f.r.ByClientID(c, 1000)
		f.writeLine(err, "credential %q: %d", c, len(list))
		for _, e := range list {
			f.writeLine(nil, "credential %q: %s %q %q revoked %s", c, f.keyLabel(e.Key), e.Name, e.ClientID, formatTime(e.RevokedAt))
		}
		for _, fp := range append([]string{""}, sc.Denied...) {
			f.writeDenialsNaming(fp, c)
		}
	}
	for _, fp := range sc.Denied {
		f.writeDenialsNaming(fp, "")
	}
	for _, id := range sc.DenyLists {
		l, err := f.r.DenyList(id)
		f.writeLine(err, "deny list %q is %s", id, formatDenyList(l))
	}
	for _, source := range sc.Sources {
		l, err := f.r.NewestDenyList(source)
		f.writeLine(err, "newest deny list of %q is %s", source, formatDenyList(l))
	}
}

func formatDenyList(l store.DenyList) string {
	return l.ID + " by " + l.Source + " of " + formatTime(l.IAT) + " until " + formatTime(l.Expires)
}

// writeDenialsNaming writes the result of DenialsNaming, without IDs.
func (f *factWriter) writeDenialsNaming(fp, client string) {
	last := int64(0)
	f.writeLine(f.r.DenialsNaming(fp, client, func(d store.Denial) bool {
		f.writeLine(nil, "denial of exactly %q and %q: %q %q for %q by %q at %s until %s, in order %v", fp, client, d.HostFP, d.ClientID, d.Reason,
			d.Source, formatTime(d.AddedAt), formatTime(d.Until), last == 0 || d.ID < last)
		last = d.ID
		return true
	}), "end of the denials of exactly %q and %q", fp, client)
}
