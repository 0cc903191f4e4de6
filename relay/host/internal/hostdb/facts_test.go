package hostdb

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (k factKind) sample() string { return strings.ReplaceAll(k.pattern, "*", "x") }

func inTransaction(t *testing.T, test func(*Tx)) {
	testkit.NoError(t, openForTest(t).Write(t.Context(), func(tx *Tx) error {
		test(tx)
		return nil
	}))
}

func TestUndeclaredFactsAreRefused(t *testing.T) {
	inTransaction(t, func(tx *Tx) {
		for _, name := range []string{"other", "relays", "mail x other"} {
			testkit.Contains(t, name, fmt.Sprint(SetFact(tx, name, "")), "is not declared")
		}
	})
}

func TestFactsArePurgedAsDeclared(t *testing.T) {
	for rule, purge := range map[purgeRule]func(*Tx) error{
		withPeer:    func(tx *Tx) error { return DeletePeer(tx, "x") },
		withMessage: func(tx *Tx) error { return tx.Exec(deleteMailFacts, "x") },
	} {
		inTransaction(t, func(tx *Tx) {
			for _, k := range factKinds {
				testkit.NoError(t, SetFact(tx, k.sample(), k.since))
			}
			testkit.NoError(t, purge(tx))
			for _, k := range factKinds {
				testkit.Equal(t, k.pattern+" is kept", testkit.Must(hasFact(tx, k.sample())), k.purged != rule)
			}
		})
	}
}

func reportsDamage[T any](_ T, err error) bool { return errors.Is(err, ErrDamagedDB) }

func TestMalformedFactsAreReadAsDeclared(t *testing.T) {
	inTransaction(t, func(tx *Tx) {
		key := wire.PublicKey{1}
		testkit.NoError(t, InsertPeer(tx, "x", key, "", ""))
		testkit.NoError(t, Audit(tx, "peer.removed", "gone fingerprint"))
		peer := func() *Peer { return testkit.Must(FindPeer(tx, "x")) }
		// The names are spelled out, because they are a stored format.
		checks := map[malformedRule]map[string]func() bool{
			isDamage: {
				"groups":              func() bool { return reportsDamage(LoadGroups(tx)) },
				"pairings":            func() bool { return reportsDamage(LoadPairings(tx)) },
				"pairings with terms": func() bool { return reportsDamage(LoadPairings(tx)) },
				"job links":           func() bool { return reportsDamage(LoadPairings(tx)) },
				"mail x lease x":      func() bool { return reportsDamage(LeaseOn("x", "x").Load(tx)) },
				"mail x awaited x":    func() bool { return reportsDamage(LeaseOnReplies("x", "x").Load(tx)) },
				"mail x answer x":     func() bool { return reportsDamage(AnswerTo("x", "x").Load(tx)) },
				"mail x stops x":      func() bool { return reportsDamage(StopsOf("x", "x").Load(tx)) },
				"move":                func() bool { return reportsDamage(LoadMove(tx)) },
				"left":                func() bool { return reportsDamage(LoadLeft(tx)) },
				"fetched":             func() bool { return reportsDamage(LoadFetched(tx)) },
				"lost key x":          func() bool { return reportsDamage(LostKeys(tx, []wire.PublicKey{key}, "")) },
				"link events":         func() bool { return reportsDamage(LoadLinkEvents(tx)) },
			},
			restricts: {
				"origin x":                 func() bool { return testkit.Must(OriginOf(tx, peer())).Malformed },
				"excluded " + key.String(): func() bool { return testkit.Must(ExcludedAt(tx, group.Member{Key: key})) == AnyTime },
				"former peer x":            func() bool { return testkit.Must(FormerPeers(tx))[0].Malformed },
				"revoked x":                func() bool { return peer().Revoked },
				"removals applied":         func() bool { return testkit.Must(AnyUnappliedRemovals(tx)) },
				"kept query x x": func() bool {
					return testkit.Must(Query{ID: "x", HostID: "x", Unattended: true, Sent: true}.Reload(tx)) == nil
				},
				"listing off":       func() bool { return testkit.Must(IsListingOff(tx)) },
				"query x request x": func() bool { return testkit.Must(Query{ID: "x", HostID: "x"}.Reload(tx)) == nil },
				"used link x":       func() bool { return testkit.Must(WasLinkUsed(tx, "x")) },
				"mail x withheld": func() bool {
					withheld, _, err := IsWithheld(tx, "x")
					return withheld && err == nil
				},
				fmt.Sprint("paused x ", tx.Now): func() bool {
					return peer().Paused && len(testkit.Must(PausedHosts(tx))) == 1
				},
			},
		}
		for _, k := range factKinds {
			checked := false
			for name, followsRule := range checks[k.malformed] {
				if !k.matches(name) {
					continue
				}
				checked = true
				for _, value := range []string{"", "null", "[]", "{", "99x"} {
					testkit.NoError(t, SetFact(tx, name, value))
					testkit.Equal(t, fmt.Sprintf("%s follows its rule for %q", name, value), followsRule(), true)
				}
				testkit.NoError(t, deleteFact(tx, name))
			}
			testkit.Equal(t, k.pattern+" has a check", checked, k.malformed != unchecked)
		}
	})
}
