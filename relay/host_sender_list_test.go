package relay_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestSenderList(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	keys := make([]wire.PublicKey, 1025)
	for i := range keys {
		keys[i] = wire.PublicKey{byte(i), byte(i >> 8), 1}
	}
	put := func(by, forHost *wiretest.Host, senders []wire.PublicKey, iat time.Time) error {
		list, _ := wire.MakeSenderList(forHost.Key, senders, iat)
		return r.Relay.PutSenders(t.Context(), r.caller(beta), list, by.Key.Sign(list))
	}
	one := []wire.PublicKey{alpha.Pub()}
	bad := func(what string, err error) {
		t.Helper()
		refused(t, what, err, relay.BadRequest, "BAD_LIST")
	}
	bad("iat 6 min ahead", put(beta, beta, one, t0.Add(6*time.Minute)))
	bad("iat 1 ms too far ahead", put(beta, beta, one, t0.Add(5*time.Minute+time.Millisecond)))
	bad("1,025 keys", put(beta, beta, keys, t0))
	bad("another host's list, by its own key", put(alpha, alpha, one, t0))
	bad("another host's list, signed by beta", put(beta, alpha, one, t0))
	refused(t, "signed by another key", put(alpha, beta, one, t0), relay.Unauthorized, "BAD_SIGNATURE")
	for _, doc := range []string{``, `null`, `[]`, `{}`, `{"v":1}`} {
		bad("list "+doc, r.Relay.PutSenders(t.Context(), r.caller(beta), []byte(doc), beta.Key.Sign([]byte(doc))))
	}
	r.View(func(v store.Reader) error {
		listed, _, err := v.Accepts(beta.Pub(), alpha.Pub())
		testkit.Equal(t, "list stored by what was refused", listed, false)
		return err
	})

	testkit.Succeeds(t, "1,024 keys", put(beta, beta, keys[:1024], t0))
	refused(t, "the same iat", put(beta, beta, one, t0), relay.Conflict, "NOT_NEWER")
	refused(t, "an older iat", put(beta, beta, one, t0.Add(-time.Millisecond)), relay.Conflict, "NOT_NEWER")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "rejected:sender not accepted by target")
	testkit.Succeeds(t, "a newer iat", put(beta, beta, one, t0.Add(time.Millisecond)))
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	testkit.Succeeds(t, "5 min ahead", put(beta, beta, nil, t0.Add(5*time.Minute)))
	r.pushed(alpha, relaytest.Mail(alpha, beta), "rejected:sender not accepted by target")
}

// The store keeps whole milliseconds, so a replayed list with a finer iat must not look newer.
func TestSenderListFinerThanAMillisecond(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	beta := r.Enrol("beta")
	list := []byte(`{"host_pubkey":"` + beta.Pub().String() + `","iat":"2026-10-02T11:59:59.1239Z","senders":[],"type":"relay-senders","v":1}`)
	sig := beta.Key.Sign(list)
	testkit.Succeeds(t, "publish", r.Relay.PutSenders(t.Context(), r.caller(beta), list, sig))
	refused(t, "the same list again", r.Relay.PutSenders(t.Context(), r.caller(beta), list, sig), relay.Conflict, "NOT_NEWER")
}

func TestAllowlist(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, mallory := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("mallory")
	for _, h := range []*wiretest.Host{alpha, mallory} { // without a list all enrolled senders pass
		r.pushed(h, relaytest.Mail(h, beta), "accepted")
		testkit.Equal(t, "v1", r.pushV1(h, wireOf(relaytest.Mail(h, beta))), relay.V1Result{Stored: 1})
	}
	testkit.Succeeds(t, "publish", r.publish(beta, t0, alpha))
	before := r.queued(beta)
	r.pushed(mallory, relaytest.Mail(mallory, beta), "rejected:sender not accepted by target")
	r.pushed(mallory, relaytest.Receipt(mallory, beta, relaytest.Mail(beta, mallory).ID, 1), "rejected:sender not accepted by target")
	testkit.Equal(t, "v1", r.pushV1(mallory, wireOf(relaytest.Mail(mallory, beta))), relay.V1Result{Error: "sender not accepted by target"})
	testkit.Equal(t, "queue", r.queued(beta), before)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	testkit.Equal(t, "v1 of a listed one", r.pushV1(alpha, wireOf(relaytest.Mail(alpha, beta))), relay.V1Result{Stored: 1})
	r.pushed(mallory, relaytest.Mail(mallory, alpha), "accepted") // the list applies only to beta

	r.restart() // the list survives a restart
	r.pushed(mallory, relaytest.Mail(mallory, beta), "rejected:sender not accepted by target")
	// A sender list does not block the relay's own notices.
	it := relaytest.Mail(beta, alpha)
	r.pushed(beta, it, "accepted")
	r.Clock.Advance(14 * day)
	r.sweep()
	p := r.pull(beta, relay.PullQuery{})
	last := p.Items[len(p.Items)-1]
	testkit.Equal(t, "notice for beta", last.ID, "expired:"+it.ID+":"+alpha.Pub().String())
}

func TestUnlistedSenderIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, unknown := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("stranger")
	testkit.Succeeds(t, "publish", r.publish(beta, t0, alpha))
	r.pushed(unknown, relaytest.Mail(unknown, beta), "rejected:sender not accepted by target")
	r.View(func(v store.Reader) error {
		l, err := v.SenderList(beta.Pub())
		testkit.Equal(t, "senders", fmt.Sprint(l.Senders), fmt.Sprint([]wire.PublicKey{alpha.Pub()}))
		testkit.Equal(t, "record and signature", beta.Pub().Verify(l.Record, l.Sig), true)
		return err
	})
}
