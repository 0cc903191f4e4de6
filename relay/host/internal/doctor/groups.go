package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkGroups reports member lists that do not reach their hosts, or that cannot be applied here.
func (c *checker) checkGroups(t *hostdb.Tx) error {
	g, err := hostdb.LoadGroups(t)
	if err != nil {
		return err
	}
	if err := c.checkUnlistedPeers(t, g); err != nil || g.IsEmpty() {
		return err
	}
	if c.relayURL() == "" {
		c.fail("group", "no relay is set, so changes of members are not sent or received", "run agentmbx relay set URL")
	}
	if n := len(g.Own.Members); n > 0 {
		c.ok("group", "this host is the introducer of "+display.Plural(n, "member"))
	}
	for _, m := range g.Joined {
		if err := c.checkMembership(t, m); err != nil {
			return err
		}
	}
	c.checkExchanges(g)
	return nil
}

// checkPeerRecords reports the hosts whose membership of a group cannot be read.
func (c *checker) checkPeerRecords(t *hostdb.Tx) error {
	peers, errPeers := hostdb.AllPeers(t)
	formerPeers, errFormer := hostdb.FormerPeers(t)
	if err := cmp.Or(errPeers, errFormer); err != nil {
		return err
	}
	var malformed []string
	for _, p := range peers {
		origin, err := hostdb.OriginOf(t, p)
		if err != nil {
			return err
		}
		if origin.Malformed {
			malformed = append(malformed, p.Name)
		}
	}
	for _, former := range formerPeers {
		if former.Malformed {
			malformed = append(malformed, former.Name)
		}
	}
	if len(malformed) > 0 {
		c.fail("group", "host.db has a malformed record of how these hosts joined or left: "+JoinNames(malformed),
			"run agentmbx peers remove NAME for each, and pair again with those that you trust")
	}
	return nil
}

// checkUnlistedPeers warns about introduced peers that no current list has. No removal in a group
// reaches them, so the other members may have removed one that this host still trusts.
func (c *checker) checkUnlistedPeers(t *hostdb.Tx, g *group.State) error {
	peers, err := hostdb.AllPeers(t)
	if err != nil {
		return err
	}
	var unlisted []string
	for _, p := range peers {
		origin, errOrigin := hostdb.OriginOf(t, p)
		listed, errListed := isListed(t, g, p)
		if err := cmp.Or(errOrigin, errListed); err != nil {
			return err
		}
		if origin.Introducer != "" && !listed {
			unlisted = append(unlisted, p.Name)
		}
	}
	if len(unlisted) > 0 {
		c.warn("group", "only a former introducer listed these peers, so no group can remove them here: "+strings.Join(unlisted, ", "),
			"run agentmbx peers remove NAME for each that you no longer trust; join a new group with the others, or pair with them directly")
	}
	return nil
}

func isListed(t *hostdb.Tx, g *group.State, p *hostdb.Peer) (bool, error) {
	for _, m := range g.Joined {
		member, _ := m.List.Named(p.HostID)
		if same, err := hostdb.PeerOf(t, member); err != nil || same != nil {
			return same != nil, err
		}
	}
	return false, nil
}

func (c *checker) checkMembership(t *hostdb.Tx, m *group.Membership) error {
	if m.List.Number == 0 {
		c.warn("group", "no member list has arrived from "+m.Introducer+" yet", "run agentmbx daemon here, and have that host's daemon run too")
		return nil
	}
	c.ok("group", fmt.Sprintf("in the group of %s, which has %s", m.Introducer, display.Plural(len(m.List.Members)+1, "host")))
	var removed, conflicts []string
	for _, member := range m.List.Members {
		p, errPeer := hostdb.PeerOf(t, member)
		excluded, errExcluded := hostdb.ExcludedAt(t, member)
		switch err := cmp.Or(errPeer, errExcluded); {
		case err != nil:
			return err
		case p != nil, member.HostID() == wire.FoldName(c.config.Host):
		case excluded != 0:
			removed = append(removed, member.Name)
		case !slices.Contains(m.Applied, member.Serial):
			conflicts = append(conflicts, member.Name)
		}
	}
	if len(removed) > 0 {
		c.info("group", m.Introducer+" lists hosts that you have removed here: "+JoinNames(removed), "to trust one again, pair with it directly")
	}
	if len(conflicts) > 0 {
		c.warn("group", m.Introducer+" lists hosts whose name or key belongs to another peer here: "+JoinNames(conflicts),
			"compare the fingerprints in agentmbx peers with those on the other host; if the peer here is lost, run agentmbx peers remove NAME")
	}
	return nil
}

// checkExchanges fails if lists keep being refused. A partner that may only be offline is no failure.
func (c *checker) checkExchanges(g *group.State) {
	var silent, unaware, refusing, failing []string
	var problem, fix string
	level := LevelInfo
	for _, p := range g.Partners() {
		fault, repeated := hostdb.Fault(p.Fault), p.Failures >= hostdb.RepeatedFailures
		switch {
		case repeated && fault == hostdb.FaultSender && p.Group != nil:
			c.fail("group", "this host's mail is refused by "+p.Name+", which has probably removed it from its group",
				"to return, join with a new group link from "+p.Name+"; otherwise remove the group's peers here")
		case repeated && fault == hostdb.FaultSender:
			refusing = append(refusing, p.Name)
		case repeated && fault != hostdb.FaultTarget && fault != hostdb.FaultRate:
			failing, problem, fix = append(failing, p.Name), p.Problem, faultFixes[fault]
		case p.Since != 0 && p.Group == nil && p.Since <= g.RemovedAt:
			unaware = append(unaware, p.Name)
		case p.Since != 0:
			silent = append(silent, p.Name)
			if c.now.Sub(time.UnixMilli(p.Since)) > group.CheckInterval {
				level = LevelWarn
			}
		}
	}
	if len(refusing) > 0 {
		c.fail("group", "member lists are refused by "+JoinNames(refusing)+", where this host has probably been removed",
			"have that host join with a new group link; or, to remove it on every member, run agentmbx peers remove NAME")
	}
	if len(failing) > 0 {
		c.fail("group", "the member list cannot be sent to "+JoinNames(failing)+": "+problem, fix)
	}
	const checkBoth = "make sure that the daemons are running, and run agentmbx doctor there"
	if len(unaware) > 0 {
		c.warn("group", "a removed host may still be trusted: its removal is not confirmed yet by "+strings.Join(unaware, ", "), checkBoth)
	}
	if len(silent) > 0 {
		c.add(level, "group", "the member list is not confirmed yet by "+JoinNames(silent), checkBoth)
	}
}
