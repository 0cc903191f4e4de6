package relay_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func hostSubject(h *wiretest.Host) relay.QuotaSubject { return relay.QuotaSubject{Host: h.Pub()} }

var acme = relay.QuotaSubject{Account: "acme"}

func (r *rig) setQuota(s relay.QuotaSubject, q relay.Quota) relay.QuotaUsage {
	r.t.Helper()
	u, _, err := r.Relay.SetQuota(r.t.Context(), s, q, 0, operator)
	testkit.Succeeds(r.t, "set a quota", err)
	return u
}

// fillQueue pushes until an item is rejected, and returns the count and that item's status.
func (r *rig) fillQueue(from, to *wiretest.Host) string {
	r.t.Helper()
	for n := range 50 {
		if status := r.push(from, relaytest.Mail(from, to))[0].Status; status != relay.StatusAccepted {
			return fmt.Sprint(n, " ", strings.TrimPrefix(status, "rejected:quota:"))
		}
	}
	return "no limit"
}

// fullQueues summarises what is nearly full.
func (r *rig) fullQueues() string {
	r.t.Helper()
	var lines []string
	r.View(func(v store.Reader) error {
		list, err := r.Relay.FullQueues(v)
		for _, u := range list {
			name := u.Host.Name
			if u.NearlyFull() {
				if u.Kind == relay.QuotaOfAccount {
					name = u.Account
				}
				lines = append(lines, fmt.Sprintf("%s %s %d%% %t", u.Kind, name, u.Percent, u.Full))
			}
		}
		return err
	})
	return strings.Join(lines, ", ")
}

func TestCustomQuotaAppliesToTheNextPush(t *testing.T) {
	t.Parallel()
	size := int64(len(wireOf(relaytest.Mail(wiretest.NewHost("alpha"), wiretest.NewHost("beta")))))
	for _, tt := range []struct {
		name          string
		set           func(*relay.Limits)
		host, account relay.Quota
		want          string
	}{
		{"fewer items", nil, relay.Quota{Items: 2}, relay.Quota{}, "2 queue depth exceeded for beta"},
		{"fewer bytes", nil, relay.Quota{Bytes: 3 * size}, relay.Quota{}, "3 queue bytes exceeded for beta"},
		{"fewer items of an account", nil, relay.Quota{}, relay.Quota{Items: 2}, "2 owner queue depth exceeded for beta"},
		{"fewer bytes of an account", nil, relay.Quota{}, relay.Quota{Bytes: size}, "1 owner queue bytes exceeded for beta"},
		{"more items", func(l *relay.Limits) { l.MaxQueueItems, l.MaxSenderItems = 2, 2 },
			relay.Quota{Items: 5}, relay.Quota{}, "5 queue depth exceeded for beta"},
		{"a sender's items grow in proportion", func(l *relay.Limits) { l.MaxQueueItems, l.MaxSenderItems = 10, 2 },
			relay.Quota{Items: 30}, relay.Quota{}, "6 sender share exceeded for beta"},
		{"a sender's bytes grow in proportion", func(l *relay.Limits) { l.MaxQueueBytes, l.MaxSenderBytes = 4*size, size },
			relay.Quota{Bytes: 8 * size}, relay.Quota{}, "2 sender share exceeded for beta"},
		{"a sender's share does not shrink", func(l *relay.Limits) { l.MaxQueueItems, l.MaxSenderItems = 10, 2 },
			relay.Quota{Items: 3}, relay.Quota{}, "2 sender share exceeded for beta"},
		{"more items of an account", func(l *relay.Limits) { l.MaxOwnerItems = 1 },
			relay.Quota{}, relay.Quota{Items: 4}, "4 owner queue depth exceeded for beta"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			change := []func(*setup){withAccounts}
			if tt.set != nil {
				change = append(change, limits(tt.set))
			}
			r := newRig(t, change...)
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
			if tt.host != (relay.Quota{}) {
				r.setQuota(hostSubject(beta), tt.host)
			} else {
				r.setQuota(acme, tt.account)
			}
			testkit.Equal(t, "pushes", r.fillQueue(alpha, beta), tt.want)
			testkit.Contains(t, "a v1 push", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta))).Error, "exceeded for beta")
			r.pushed(beta, relaytest.Mail(beta, alpha), "accepted")
		})
	}
}

func TestQuotaLifecycle(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta))

	u, changed, err := r.Relay.SetQuota(t.Context(), hostSubject(beta), relay.Quota{Items: 2}, 0, relay.Action{Actor: "ann", Dry: true})
	testkit.Equal(t, "a dry run", fmt.Sprint(u.Percent, changed, err), "150 true <nil>")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")

	r.setQuota(hostSubject(beta), relay.Quota{Items: 2})
	testkit.Equal(t, "both limits", r.setQuota(hostSubject(beta), relay.Quota{Bytes: 1 << 40}).Limit, relay.Quota{Items: 2, Bytes: 1 << 40})
	testkit.Equal(t, "the largest sender share", r.setQuota(hostSubject(beta), relay.Quota{Items: 2}).SenderLimit, relay.Quota{Items: 2, Bytes: (2 << 40) / 5})
	testkit.Equal(t, "log entries", len(r.log("set-quota")), 2)
	testkit.Equal(t, "items after lowering", r.usage(beta).Items, 4)
	testkit.Equal(t, "nearly full", r.fullQueues(), "host beta 200% true")

	next := r.rotated(beta)
	testkit.Equal(t, "nearly full after a rotation", r.fullQueues(), "host beta 200% true")
	r.restart()
	testkit.Equal(t, "pushes after a rotation", r.fillQueue(alpha, next), "0 queue depth exceeded for beta")
	testkit.Equal(t, "the old key selects the host", r.setQuota(hostSubject(beta), relay.Quota{Items: 9}).Host.Key, next.Pub())
	_, _, err = r.Relay.SetQuota(t.Context(), relay.QuotaSubject{Host: wire.PublicKey{1}}, relay.Quota{Items: 9}, 0, operator)
	testkit.Equal(t, "an unknown key is not found", errors.Is(err, store.ErrNotFound), true)

	for _, want := range []bool{true, false} {
		_, changed, err = r.Relay.UnsetQuota(t.Context(), hostSubject(next), operator)
		testkit.Equal(t, "unset", changed && err == nil, want)
	}
	r.pushed(alpha, relaytest.Mail(alpha, next), "accepted")
	testkit.Equal(t, "nearly full with the default", r.fullQueues(), "")
}

func TestSetQuotaRefusesBadInput(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	one := relay.Quota{Items: 1}
	for _, tt := range []struct {
		subject relay.QuotaSubject
		quota   relay.Quota
	}{
		{acme, relay.Quota{}}, {acme, relay.Quota{Items: -1, Bytes: 1}}, {acme, relay.Quota{Items: 10_000_001}}, {acme, relay.Quota{Bytes: 1<<40 + 1}},
		{relay.QuotaSubject{}, one}, {relay.QuotaSubject{Host: wire.PublicKey{1}, Account: "acme"}, one},
		{relay.QuotaSubject{Account: "a\x1b[2J"}, one}, {relay.QuotaSubject{Account: "\xff"}, one}, {relay.QuotaSubject{Account: strings.Repeat("a", 1025)}, one},
	} {
		if _, _, err := r.Relay.SetQuota(t.Context(), tt.subject, tt.quota, 0, operator); !errors.Is(err, relay.ErrBadAction) {
			t.Errorf("%.40q, %+v: got %v; want a bad request", tt.subject.Account, tt.quota, err)
		}
	}
	testkit.Succeeds(t, "fill the table", r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for i := 0; err == nil && i < 1000; i++ {
			err = tx.SetPolicy(store.Policy{Kind: "account-quota", Subject: fmt.Sprint("account:", i), Value: []byte(`{"items":1}`), ChangedAt: t0})
		}
		return err
	}))
	_, _, err := r.Relay.SetQuota(t.Context(), acme, one, 0, operator)
	testkit.Contains(t, "one quota too many", fmt.Sprint(err), "1000 accounts already have a quota")
	testkit.Equal(t, "a changed quota", r.setQuota(relay.QuotaSubject{Account: "7"}, relay.Quota{Items: 2}).Limit.Items, 2)
}

func TestExpiryNoticesUseTheCustomQuota(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, limits(func(l *relay.Limits) { l.MaxQueueItems, l.MaxOwnerItems = 1, 1 }))
	alpha, beta := r.Enrol("alpha", "acme"), r.Enrol("beta")
	r.setQuota(hostSubject(beta), relay.Quota{Items: 4})
	r.setQuota(hostSubject(alpha), relay.Quota{Items: 4})
	r.setQuota(acme, relay.Quota{Items: 3})
	r.fillQueue(alpha, beta)
	r.Clock.Advance(14 * day)
	swept := r.sweep()
	testkit.Equal(t, "notices", swept.Notices, 3)
	testkit.Equal(t, "skipped notices", swept.Skipped.OverCap, 1)
}

func TestFullQueues(t *testing.T) {
	t.Parallel()
	size := int64(len(wireOf(relaytest.Mail(wiretest.NewHost("alpha"), wiretest.NewHost("beta")))))
	for _, tt := range []struct {
		name, kind string
		set        func(*relay.Limits)
	}{
		{"items", "host beta", func(l *relay.Limits) { l.MaxQueueItems, l.MaxSenderItems = 5, 5 }},
		{"bytes", "host beta", func(l *relay.Limits) { l.MaxQueueBytes = 5 * size }},
		{"a sender's items", "sender beta", func(l *relay.Limits) { l.MaxSenderItems = 5 }},
		{"a sender's bytes", "sender beta", func(l *relay.Limits) { l.MaxSenderBytes = 5 * size }},
		{"an account's items", "account acme", func(l *relay.Limits) { l.MaxOwnerItems = 5 }},
		{"an account's bytes", "account acme", func(l *relay.Limits) { l.MaxOwnerBytes = 5 * size }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, withAccounts, limits(tt.set))
			alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
			r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta))
			testkit.Equal(t, "three of five", r.fullQueues(), "")
			r.push(alpha, relaytest.Mail(alpha, beta))
			testkit.Equal(t, "four of five", r.fullQueues(), tt.kind+" 80% false")
			r.restart()
			testkit.Equal(t, "after a restart", r.fullQueues(), tt.kind+" 80% false")
			r.fillQueue(alpha, beta)
			testkit.Equal(t, "five of five", r.fullQueues(), tt.kind+" 100% true")
			r.ack(beta, 5)
			testkit.Equal(t, "drained", r.fullQueues(), "")
		})
	}
}

func TestQueueThatRejectsALargeItemIsFull(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.setQuota(hostSubject(beta), relay.Quota{Bytes: 100})
	r.fillQueue(alpha, beta)
	testkit.Equal(t, "after the rejection", r.fullQueues(), "host beta 0% true")
	r.Clock.Advance(time.Hour)
	testkit.Equal(t, "an hour later", r.fullQueues(), "")
	r.fillQueue(alpha, beta)
	r.revoke(beta)
	testkit.Equal(t, "revoked", r.fullQueues(), "")
}

// countingReader counts the queues whose usage is read.
type countingReader struct {
	store.Reader
	reads int
}

func (c *countingReader) QueueUsage(key wire.PublicKey) (store.Usage, error) {
	c.reads++
	return c.Reader.QueueUsage(key)
}

func TestFullQueuesReadsABoundedNumber(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	testkit.Succeeds(t, "fill queues", r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for i := 0; err == nil && i < 1000; i++ {
			key := wire.PublicKey{1, byte(i >> 8), byte(i)}
			_, err = tx.Insert(store.Item{Target: key, Kind: store.KindEnvelope, ID: "id", Sender: wire.PublicKey{2}, AcceptedAt: t0, Wire: []byte("x")})
			err = errors.Join(err, tx.PutEnrolment(store.Enrolment{Key: key, Name: fmt.Sprint("h", i), EnrolledAt: t0}))
		}
		return err
	}))
	for range 3 {
		r.View(func(v store.Reader) error {
			counter := &countingReader{Reader: v}
			list, err := r.Relay.FullQueues(counter)
			testkit.Equal(t, "queues reported", len(list), 100)
			testkit.Equal(t, "queues read", counter.reads, 100)
			return err
		})
		r.Clock.Advance(40 * time.Second)
	}
}
