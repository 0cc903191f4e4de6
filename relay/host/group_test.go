package host

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// newGroup returns an introducer and two members that have all its lists.
func newGroup(t *testing.T) (home, ann, bob *testHost) {
	home = newWorld(t).host("home")
	ann, bob = home.w.host("ann"), home.w.host("bob")
	home.introduce(ann, bob)
	return home, ann, bob
}

// introduce has the hosts join h's group with one link.
func (h *testHost) introduce(hosts ...*testHost) wire.Link {
	link := h.linkWith(LinkOptions{GroupUses: len(hosts)})
	for _, member := range hosts {
		member.useLink(link)
	}
	runRounds(append(hosts, h)...)
	return link
}

func (h *testHost) remove(other *testHost) Removal {
	return testkit.Must(h.Remove(h.w.t.Context(), other.Name()))
}

func (h *testHost) groups() *group.State {
	return testkit.Must(h.db.ReadValue(h.w.t.Context(), hostdb.LoadGroups))
}

func (h *testHost) rotate() { testkit.Must(h.RotateKey(h.w.t.Context())) }

// wantGroup checks that each host has exactly the others as its peers.
func wantGroup(hosts ...*testHost) {
	hosts[0].w.t.Helper()
	for i, h := range hosts {
		h.wantPeers(slices.Delete(slices.Clone(hosts), i, i+1)...)
	}
}

// plantList queues control mail in h's name, with an envelope that key has signed.
func (h *testHost) plantList(to *testHost, kind string, key wire.PrivateKey, list group.Signed) {
	m := h.newControlMail(to.Name(), kind, string(testkit.Must(wire.Marshal(group.Message{Signed: list, Request: true}))))
	sealed := testkit.Must(wire.Seal(m.envelope, to.self.Keyring().Enc.Public(), key, h.Name()))
	h.w.relay.plant(to, wire.KindEnvelope, m.envelope.ID, h.Key(), sealed)
}

func TestGroupFormsWithOneLink(t *testing.T) {
	home, ann, bob := newGroup(t)
	wantGroup(home, ann, bob)
	peers := testkit.Must(ann.Peers(t.Context()))
	testkit.Equal(t, "bob's introducer", peers[0].IntroducedBy, "home")
	testkit.Equal(t, "home is an introducer", peers[1].Introducer, true)
	testkit.EqualSlices(t, "alerts", home.alerts("owner"), []string{"Pairing link: 2 joined, 0 refused"})
	testkit.Equal(t, "messages that a member has stored", ann.count("messages"), 0)
	proxy := home.w.newProxy()
	runRounds(home, ann, bob)
	testkit.Equal(t, "pushes of a group that agrees", proxy.count("POST "+itemsPath), 0)

	home.w.clock.Advance(3 * simDay)
	ann.rotate()
	wantMailBothWays(ann, bob) // the introducer is off
	ann.wantHealthy()
}

func TestLinkAlertsComeInBatches(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	link := home.linkWith(LinkOptions{GroupUses: 4})
	for i := range 4 {
		w.host(fmt.Sprint("m", i)).useLink(link)
		home.tick()
	}
	late := w.host("late")
	late.wantJoinError(link, ErrLinkRefused, "another host has used")
	home.tick()
	testkit.EqualSlices(t, "alerts", home.alerts("owner"),
		[]string{"Pairing link: 1 joined, 0 refused", "Pairing link: 4 joined, 0 refused", "Pairing link: 4 joined, 1 refused"})
	testkit.Contains(t, "last alert", home.alertText("owner"), late.Key().Fingerprint())
	testkit.Equal(t, "members", home.count("peers"), 4)
}

//test:slow
func TestRemovedMemberStaysOut(t *testing.T) {
	w := newWorld(t)
	home, ann, bob := w.host("home"), w.host("ann"), w.host("bob")
	link := home.linkWith(LinkOptions{GroupUses: 3})
	ann.useLink(link)
	bob.useLink(link)
	runRounds(home, ann, bob)
	older, restoreHome := ann.groups().Joined[0].Signed, home.snapshot()
	testkit.Equal(t, "cancelled links", home.remove(bob).Links, 1)
	runRounds(home, ann)
	wantGroup(home, ann)

	bob.wantJoinError(link, ErrLinkRefused, "probably removed")
	thief := w.host("thief")
	thief.wantJoinError(link, ErrLinkRefused, "cancelled")
	home.plantList(ann, controlList, home.self.Keyring().Key, older)
	w.clock.Advance(time.Hour)
	runRounds(bob, home, ann)
	wantGroup(home, ann)

	restoreHome() // bob is back, and the link is open again
	home.tick()
	thief.useLink(link)
	home.tick()
	ann.tick()
	ann.wantPeers(home)
	runRounds(home, ann)
	wantGroup(home, ann)

	w.clock.Advance(simDay)
	runRounds(bob)
	hasCheck(t, bob.doctor(), LevelFail, "group", "refused by home")
	home.introduce(bob) // only a new link brings it back
	runRounds(ann)
	wantGroup(home, ann, bob)
}

// A new member has no list to compare its first with. An old one may name a host that was removed since.
func TestListOlderThanTheLinkIsIgnored(t *testing.T) {
	for _, c := range []struct {
		name string
		link LinkOptions
		host func(home, ann *testHost) *testHost
	}{
		{"a new member", LinkOptions{GroupUses: 2}, func(home, _ *testHost) *testHost { return home.w.host("cat") }},
		{"a replacement", LinkOptions{Replace: "ann"}, func(home, _ *testHost) *testHost { return home.w.host("ann") }},
		{"a member that has left", LinkOptions{GroupUses: 1}, func(home, ann *testHost) *testHost {
			ann.remove(home)
			return ann
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			home, ann, bob := w.host("home"), w.host("ann"), w.host("bob")
			home.introduce(ann)
			joiner, key := c.host(home, ann), home.self.Keyring().Key
			link, list := home.linkWith(c.link), home.groups().Own
			list.Add(group.Member{Serial: list.Number + 1, Name: bob.Name(), Joined: bob.Key(), Key: bob.Key()})
			receive := func(number int64) {
				list.Number = number
				home.plantList(joiner, controlList, key, testkit.Must(list.Sign(key)))
				joiner.tick()
			}
			joiner.useLink(link)
			receive(link.Host.Serial - 1) // before the reply
			joiner.wantPeers(home)

			home.tick()
			w.relay.changeMailOf(home, relay.MailHold) // the current list
			joiner.tick()
			joiner.reopen()
			receive(link.Host.Serial - 1)
			joiner.wantPeers(home)
			testkit.Equal(t, "the stored list", joiner.groups().Joined[0].List.Number, 0)

			receive(link.Host.Serial)
			testkit.Equal(t, "a list as new as the link", joiner.groups().Joined[0].List.Number, link.Host.Serial)
		})
	}
}

func TestRestoredHostsCatchUpAtOnce(t *testing.T) {
	for _, restored := range [][]string{{"home"}, {"ann"}, {"relay"}, {"home", "relay"}, {"ann", "relay"}} {
		t.Run(fmt.Sprint(restored), func(t *testing.T) {
			quickCases(t, fmt.Sprint(restored), "[home]")
			home, ann, bob := newGroup(t)
			cat := home.w.host("cat")
			restore := map[string]func(){"home": home.snapshot(), "ann": ann.snapshot(), "relay": home.w.relay.snapshot()}
			home.remove(bob)
			home.introduce(cat)
			runRounds(ann, home)
			for _, name := range restored {
				restore[name]()
			}
			runRounds(bob, home, ann, cat)
			wantGroup(home, ann, cat)
		})
	}
}

func TestOwnRemovalLasts(t *testing.T) {
	home, ann, bob := newGroup(t)
	testkit.Equal(t, "whose group it stays in", ann.remove(bob).IntroducedBy, "home")
	for range group.MaxFormer + 1 {
		bob.rotate()
	}
	home.introduce(bob)
	runRounds(ann)
	ann.wantPeers(home)
	home.wantPeers(ann, bob)
	hasCheck(t, ann.doctor(), LevelInfo, "group", "removed here: bob")
}

//test:slow
func TestListLeavesDirectPeersAlone(t *testing.T) {
	home, ann, bob := newGroup(t)
	ownCat, cat := home.w.host("cat"), home.w.host("cat")
	pair(ann, ownCat, false)
	bob.useLink(ann.link())
	home.introduce(cat)
	runRounds(ann, bob)
	hasCheck(t, ann.doctor(), LevelWarn, "group", "another peer here: cat")
	home.remove(bob)
	home.remove(cat)
	runRounds(home, ann)
	ann.wantPeers(home, bob, ownCat)
	testkit.EqualSlices(t, "alerts", ann.alerts("owner"), []string{"Removed from the group, but still paired: bob"})
}

func TestTrustIsNotTransitive(t *testing.T) {
	home, ann, bob := newGroup(t)
	friend, guest := home.w.host("friend"), home.w.host("guest")
	friend.useLink(home.link())
	ann.introduce(guest)
	runRounds(home, bob)
	testkit.Equal(t, "items for a peer that is no member", home.w.relay.queued(friend), 0)
	home.plantList(friend, controlList, home.self.Keyring().Key, ann.groups().Joined[0].Signed)
	runRounds(friend)
	friend.wantPeers(home)
	guest.wantPeers(ann)
	bob.wantPeers(home, ann)
}

//test:slow
func TestPeerOfTwoGroupsStaysUntilBothRemoveIt(t *testing.T) {
	home, ann, bob := newGroup(t)
	office := home.w.host("office")
	office.introduce(ann, bob)
	home.remove(bob)
	runRounds(home, ann)
	ann.wantPeers(home, office, bob)
	office.remove(bob)
	runRounds(office, ann)
	ann.wantPeers(home, office)
}

//test:slow
func TestRemovingTheIntroducerStopsItsLists(t *testing.T) {
	home, ann, bob := newGroup(t)
	link := home.introduce(ann)
	home.introduce(home.w.host("cat")) // this list waits for ann
	testkit.EqualSlices(t, "introduced", ann.remove(home).Introduced, []string{"bob"})
	ann.wantJoinError(link, ErrLinkRefused, "has ended")
	runRounds(ann)
	testkit.Equal(t, "quarantined", ann.count("quarantine"), 0)
	ann.useLink(home.link()) // a plain pairing allows no lists
	home.remove(bob)
	runRounds(home, ann)
	ann.wantPeers(home, bob)
}

//test:slow
func TestRotationsKeepTheGroup(t *testing.T) {
	home, ann, bob := newGroup(t)
	cat := home.w.host("cat")
	cat.useLink(home.linkWith(LinkOptions{GroupUses: 1}))
	runRounds(home, ann)
	early := ann.send(cat, "sealed with a key that cat never pins")
	ann.tick()
	for _, h := range []*testHost{home, ann, cat} {
		h.rotate()
	}
	home.remove(bob)
	runRounds(ann, home)
	runRounds(cat, home, ann)
	home.w.clock.Advance(time.Hour)
	runRounds(cat, home, ann)
	wantGroup(home, ann, cat)
	wantConfirmedOnce(ann, cat, early)
	testkit.Equal(t, "members that have not confirmed the introducer's key", home.count("rotation_peers"), 0)
}

// The relay and bob work together, and have a key that the introducer has rotated away from.
func TestHostileRelayAndMemberAddNobody(t *testing.T) {
	home, ann, bob := newGroup(t)
	w, stolen := home.w, home.self.Keyring().Key
	home.rotate()
	runRounds(home, ann, bob)
	mallory := w.host("mallory")
	forged := home.groups().Own
	forged.Add(group.Member{Serial: forged.Number + 1, Name: "mallory", Joined: mallory.Key(), Key: mallory.Key()})
	keys := []wire.PrivateKey{bob.self.Keyring().Key, w.relay.Key, stolen}
	lists := []group.Signed{{Text: testkit.Must(forged.Sign(stolen)).Text, Sig: bob.groups().Joined[0].Signed.Sig}}
	for _, key := range keys {
		lists = append(lists, testkit.Must(forged.Sign(key)))
	}
	for _, list := range lists {
		for _, kind := range []string{controlList, controlReport} {
			bob.plantList(ann, kind, keys[0], list)
			bob.plantList(home, kind, keys[0], list)
			for _, key := range keys {
				home.plantList(ann, kind, key, list)
			}
		}
	}
	runRounds(ann, home, bob)
	wantGroup(home, ann, bob)
	testkit.Equal(t, "pairings ever made", ann.auditCount("peer.paired")+home.auditCount("peer.paired"), 4)
}

func TestIntroducerCannotDivertADirectPairing(t *testing.T) {
	home, ann, _ := newGroup(t)
	w := home.w
	cat, falseCat, dan, falseDan := w.host("cat"), w.host("cat"), w.host("dan"), w.host("dan")
	list := home.groups().Own
	for listed, former := range map[*testHost]*testHost{falseCat: cat, dan: falseDan} {
		list.Add(group.Member{Serial: list.Number + 1, Name: listed.Name(), Joined: listed.Key(), Key: listed.Key(), Former: []wire.PublicKey{former.Key()}})
	}
	key := home.self.Keyring().Key
	home.plantList(ann, controlList, key, testkit.Must(list.Sign(key)))
	runRounds(ann)
	ann.wantJoinError(cat.link(), ErrTaken, "cat")

	ann.useLink(dan.link())
	runRounds(dan, ann)
	falseDan.plantList(ann, controlList, falseDan.self.Keyring().Key, group.Signed{})
	ann.tick()
	testkit.Equal(t, "mail under the former key", ann.quarantineReason(), hostdb.BadSignature)
}

func TestUsedGroupLinkAdmitsNobody(t *testing.T) {
	w := newWorld(t)
	home, ann, mallory := w.host("home"), w.host("ann"), w.host("mallory")
	link := home.introduce(ann)
	key := home.pairLinkOf(link.Host).LinkKey
	link.Host.Uses++
	mallory.wantJoinError(link, ErrLinkRefused, "does not know the link")
	w.newProxy().setHooks(nil, tamperOn(callOffers, func(c *proxiedCall) {
		var slots []wire.PairSlot
		for _, k := range []wire.LinkKey{key, key.ForUse(1), key.ForUse(2), key.ForRetry()} {
			slots = append(slots, wire.PairSlot{ID: k.SlotID(), Request: k.Request("mallory", mallory.Key())})
		}
		c.response = testkit.Must(wire.Marshal(map[string][]wire.PairSlot{"slots": slots}))
	}))
	runRounds(home, ann)
	wantGroup(home, ann)
	testkit.Equal(t, "refusals", home.auditCount("peer.refused"), 1)
}

func TestDoctorFailsWhileARemovalCannotBeSent(t *testing.T) {
	home, ann, bob := newGroup(t)
	home.w.relay.on("POST", itemsPath, refusing(507, `{"error":"the disk is full"}`))
	home.remove(bob)
	testkit.EqualSlices(t, "unsent", testkit.Must(home.SendGroupList(t.Context())), []string{"ann"})
	runRounds(home)
	hasCheck(t, home.doctor(), LevelFail, "group", "cannot be sent to ann")
	home.w.relay.intercept(nil)
	home.w.clock.Advance(time.Minute)
	runRounds(home)
	hasCheck(t, home.doctor(), LevelWarn, "group", "its removal is not confirmed yet by ann")
	runRounds(ann, home)
	wantGroup(home, ann)
	home.wantHealthy()
}

func TestGroupOfTheLargestSize(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	home := w.host("home")
	var last *testHost
	for _, uses := range []int{wire.MaxLinkUses, wire.MaxLinkUses, 19} {
		link := home.linkWith(LinkOptions{GroupUses: uses})
		for i := range uses {
			last = w.host(fmt.Sprint("m", link.Host.Serial+int64(i)))
			last.useLink(link)
		}
		home.tick()
	}
	last.tick()
	testkit.Equal(t, "peers of a member", last.count("peers"), group.MaxSize-1)
	_, err := home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, GroupUses: 1})
	testkit.ErrorIs(t, "one more link", err, errGroupFull)
	next := w.host(last.Name())
	next.useLink(home.linkWith(LinkOptions{Replace: last.Name()}))
	home.tick()
	next.tick()
	testkit.Equal(t, "peers of a replacement", next.count("peers"), group.MaxSize-1)
}
