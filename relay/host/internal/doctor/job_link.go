package doctor

import (
	"cmp"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// groupLink sums up the offers of one group link.
type groupLink struct {
	hostdb.PairLink
	uses, left int
	cancelled  bool
}

// groupLinks returns the links for new members, oldest first.
func groupLinks(p *hostdb.Pairings, now int64) (links []*groupLink) {
	bySerial := map[int64]*groupLink{}
	for _, o := range p.Offers {
		if !o.IsForNewMember() || o.Excess {
			continue
		}
		l := bySerial[o.Serial]
		if l == nil {
			l = &groupLink{PairLink: o.PairLink}
			bySerial[o.Serial], links = l, append(links, l)
		}
		l.uses, l.cancelled = max(l.uses, o.Use+1), l.cancelled || o.Cancelled
		if o.IsOpen(now) {
			l.left++
		}
	}
	return links
}

// isUsedByJobs reports whether the link has several uses, and a host that used it is no longer a member.
func (l *groupLink) isUsedByJobs(members group.List) bool {
	if l.uses == 1 || l.cancelled { // cancelling removes the unused serials too
		return false
	}
	for use := range l.uses {
		if members.HasRemoved(l.Serial + int64(use)) {
			return true
		}
	}
	return false
}

// isRunningOut reports whether the link is in the last quarter of its uses or its lifetime.
func (l *groupLink) isRunningOut(now int64) bool {
	return l.left <= max(l.uses/4, 1) || l.Expires-now <= (l.Expires-l.Saved)/4
}

// checkJobLink warns before the newest link that CI jobs have used runs out, unless a later link can replace it.
func (c *checker) checkJobLink(t *hostdb.Tx) error {
	p, errPairings := hostdb.LoadPairings(t)
	g, errGroups := hostdb.LoadGroups(t)
	if err := cmp.Or(errPairings, errGroups); err != nil {
		return err
	}
	var current *groupLink
	for _, l := range groupLinks(p, t.Now) {
		mayReplace := current != nil && !l.isRunningOut(t.Now)
		if l.isUsedByJobs(g.Own) || mayReplace {
			current = l
		}
	}
	const fix = "if jobs still need it, run agentmbx pair --group --uses 20 --ttl 168h, and give them the new link"
	switch {
	case current == nil, !current.isRunningOut(t.Now):
	case current.left == 0:
		c.info("pairing", "the group link that jobs have used is used up or has expired", fix)
	default:
		c.warn("pairing", fmt.Sprintf("the group link that jobs have used is running out: it has %s left, and expires in %s",
			display.Plural(current.left, "use"), display.Approx(time.UnixMilli(current.Expires).Sub(c.now))), fix)
	}
	return nil
}
