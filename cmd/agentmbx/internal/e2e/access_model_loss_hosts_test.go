package e2e

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sleeper is a host that enrols, gets one message, and makes no request until the scenario ends.
type sleeper struct {
	key    *hostKey
	mailID string
	copied bool // the message is in the bucket
}

// addHost enrols a host that the access model then leaves alone.
func (l *lossScenario) addHost(account string) *hostKey {
	h := newModelHost(fmt.Sprint("host", len(l.hosts)), l.accountOr(account))
	h.gone, l.hosts = true, append(l.hosts, h)
	k := h.current()
	if l.authority == approvalAuthority {
		l.checkRefused(k, isNotLetIn) // makes it pending
		l.approve(k, k.Pub().String())
		if !l.relay.bucketDown {
			l.approved = append(l.approved, h)
		}
	}
	testkit.Succeeds(l.t, "enrol", l.enrolKey(k, ""))
	return k
}

func (l *lossScenario) addVanishingHost() *hostKey { return l.addHost(l.pick(l.accounts)) }

// addSleeper has the recipient write to a new host of its account.
func (l *lossScenario) addSleeper() bool {
	if l.fault != noFault {
		return false
	}
	k, from := l.addHost(l.recipient.account), l.recipient.current()
	id, sealed := from.Envelope(k.Host, "subject", "body")
	results, err := l.relay.client.Push(l.t.Context(), from.caller(), []client.Item{{Kind: "envelope", ID: id, Target: k.Pub(), Wire: sealed}})
	if err != nil || results[0].Status != "accepted" {
		l.t.Fatalf("push: got %+v, %v", results, err)
	}
	l.logf("%s gets a message, and sleeps", k)
	l.sleepers = append(l.sleepers, &sleeper{key: k, mailID: id})
	l.awaitCopied()
	l.sleepers[len(l.sleepers)-1].copied = true
	return true
}

// wakeSleepers requires that each host can enrol again if necessary, and then gets its message once.
func (l *lossScenario) wakeSleepers() bool {
	for _, s := range l.sleepers {
		l.logf("%s wakes", s.key)
		wasLost := !l.isServed(s.key)
		if wasLost {
			testkit.Succeeds(l.t, "enrol", l.enrolKey(s.key, ""))
		}
		if !s.copied {
			continue
		}
		var items []client.PulledItem
		l.relay.WaitUntil("the sleeping host has mail", func() bool { // a merge may still be running
			items = testkit.Must(l.pull(s.key))
			return len(items) > 0
		})
		if len(items) != 1 || items[0].ID != s.mailID {
			l.t.Fatalf("%s got %d items; want only its message", s.key, len(items))
		}
		if wasLost {
			l.reach(lostHostGotMail)
		}
	}
	return true
}

// checkLostHosts requires that a recovery names exactly the approved hosts that must enrol again.
func (l *lossScenario) checkLostHosts(receipt restore.Receipt) {
	named := receipt.LostHostNames
	namesAll := receipt.LostHosts == nil || *receipt.LostHosts == int64(len(named))
	for _, h := range l.approved {
		k := h.current()
		isLost := l.model.refusal(k) == "" && !l.isServed(k)
		switch isNamed := slices.Contains(named, k.Name); {
		case isNamed && isLost:
			l.ifArrived = append(l.ifArrived, lostHostNamed)
		case isNamed:
			l.t.Fatalf("the recovery names %s as lost, but it is enrolled or revoked", k)
		case isLost && namesAll:
			l.t.Fatalf("%s is lost, but the recovery names only %q", k, named)
		}
	}
}
