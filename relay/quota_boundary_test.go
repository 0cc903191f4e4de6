package relay_test

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// quotaKind is one way to limit the mail for a host of the account acme.
type quotaKind struct {
	name    string
	isShare bool
	set     func(r *rig, h *wiretest.Host, q relay.Quota)
}

var quotaKinds = []quotaKind{
	{"queue", false, func(r *rig, _ *wiretest.Host, q relay.Quota) {
		r.Limits.MaxQueueItems, r.Limits.MaxQueueBytes = q.Items, q.Bytes
	}},
	{"account", false, func(r *rig, _ *wiretest.Host, q relay.Quota) {
		r.Limits.MaxOwnerItems, r.Limits.MaxOwnerBytes = q.Items, q.Bytes
	}},
	{"share", true, func(r *rig, _ *wiretest.Host, q relay.Quota) {
		r.Limits.MaxSenderItems, r.Limits.MaxSenderBytes = q.Items, q.Bytes
	}},
	{"custom queue", false, func(r *rig, h *wiretest.Host, q relay.Quota) { r.setQuota(hostSubject(h), q) }},
	{"custom account", false, func(r *rig, _ *wiretest.Host, q relay.Quota) { r.setQuota(acme, q) }},
	{"share of a raised queue", true, func(r *rig, h *wiretest.Host, q relay.Quota) { // half of it, rounded down
		r.Limits.MaxQueueItems, r.Limits.MaxQueueBytes = 2, 2
		r.Limits.MaxSenderItems, r.Limits.MaxSenderBytes = 1, 1
		r.setQuota(hostSubject(h), relay.Quota{Items: 2*q.Items + 1, Bytes: 2*q.Bytes + 1})
	}},
}

// checkBoundary checks that something fits in exactly the quota that it needs, and not in one
// item or one byte less. try calls limit to set a host's quota.
func (k quotaKind) checkBoundary(t *testing.T, try func(r *rig, limit func(h *wiretest.Host, needed relay.Quota)) (fits bool)) {
	for _, lacks := range []relay.Quota{{}, {Items: 1}, {Bytes: 1}} {
		t.Run(fmt.Sprintf("%s lacks %+v", k.name, lacks), func(t *testing.T) {
			r := newRig(t, withAccounts)
			fits := try(r, func(h *wiretest.Host, needed relay.Quota) {
				k.set(r, h, relay.Quota{Items: needed.Items - lacks.Items, Bytes: needed.Bytes - lacks.Bytes})
				r.StartRelay() // applies r.Limits
			})
			testkit.Equal(t, "fits", fits, lacks == relay.Quota{})
		})
	}
}

func TestQuotaBoundariesOfAPush(t *testing.T) {
	t.Parallel()
	for _, kind := range quotaKinds {
		kind.checkBoundary(t, func(r *rig, limit func(*wiretest.Host, relay.Quota)) bool {
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
			r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
			alpha = r.rotated(alpha) // a share includes the mail of former keys
			r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
			last := relaytest.Mail(alpha, beta)
			limit(beta, relay.Quota{Items: 3, Bytes: r.usage(beta).Bytes + int64(len(wireOf(last)))})
			return r.push(alpha, last)[0].Status == relay.StatusAccepted
		})
	}
}

// The notice replaces the expired item, which may have counted against the same quota.
func TestQuotaBoundariesOfANotice(t *testing.T) {
	t.Parallel()
	for name, targetOf := range map[string]func(r *rig, sender *wiretest.Host) *wiretest.Host{
		"another account": func(r *rig, _ *wiretest.Host) *wiretest.Host { return r.Enrol("beta") },
		"same account":    func(r *rig, _ *wiretest.Host) *wiretest.Host { return r.Enrol("beta", "acme") },
		"same queue":      func(_ *rig, sender *wiretest.Host) *wiretest.Host { return sender },
	} {
		try := func(r *rig, limit func(*wiretest.Host, relay.Quota)) bool {
			alpha := r.Enrol("alpha", "acme")
			target := targetOf(r, alpha)
			expires, stays := relaytest.Mail(alpha, target), relaytest.Mail(target, alpha)
			r.pushed(alpha, expires, "accepted")
			r.Clock.Advance(day)
			r.pushed(target, stays, "accepted")
			_, notice := wire.MakeExpiryNotice(r.Key, expires.ID, target.Pub(), t0, t0.Add(14*day))
			limit(alpha, relay.Quota{Items: 2, Bytes: int64(len(wireOf(stays)) + len(notice))})
			r.Clock.Advance(13 * day)
			return r.sweep().Notices == 1
		}
		t.Run(name, func(t *testing.T) {
			for _, kind := range quotaKinds {
				if !kind.isShare {
					kind.checkBoundary(t, try)
				}
			}
		})
	}
}
