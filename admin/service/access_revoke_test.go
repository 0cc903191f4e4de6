package service_test

import (
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// rotateKey rotates a host from the key with one label to the key with another.
func (r *rig) rotateKey(from, to string) {
	r.T.Helper()
	r.Update(func(tx store.Tx) error {
		_, err := tx.Rotate(store.Rotation{Old: key(from), New: key(to), Name: from, Record: []byte("{}"), At: r.Now()})
		return err
	})
}

// acceptFrom gives target a sender list.
func (r *rig) acceptFrom(target string, senders ...string) {
	r.T.Helper()
	l := store.SenderList{Target: key(target), IAT: r.Now(), Record: []byte("{}")}
	for _, s := range senders {
		l.Senders = append(l.Senders, key(s))
	}
	r.Update(func(tx store.Tx) error { return tx.PutSenderList(l) })
}

func TestRevokeStolenListsPeers(t *testing.T) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop", "lists-new", "lists-old", "listed", "recipient", "sender", "removed-it", "revoked", "stranger")
	r.acceptFrom("lists-new", "laptop")
	r.acceptFrom("revoked", "laptop")
	r.acceptFrom("removed-it", "stranger")
	r.acceptFrom("laptop", "listed", "removed-it", "unknown")
	r.put("recipient", "a", "laptop")
	r.put("removed-it", "b", "laptop")
	r.put("laptop", "c", "sender")
	r.rotateKey("laptop", "laptop2")
	r.acceptFrom("lists-old", "laptop")
	for _, label := range []string{"revoked", "laptop"} {
		_, err := r.Revoke(t.Context(), admin.HostAction{Action: byAnn, Key: key(label)})
		testkit.NoError(t, err)
	}

	res, err := r.RevokeStolen(t.Context(), admin.HostAction{Action: byAnn, Key: key("laptop")})
	testkit.NoError(t, err)
	var peers []string
	for _, p := range res.Peers {
		peers = append(peers, p.Name)
	}
	if want := []string{"listed", "lists-new", "lists-old", "recipient", "sender"}; !slices.Equal(peers, want) {
		t.Errorf("got the peers %q; want %q", peers, want)
	}
	if res.Changed || res.Held != 2 || res.Enrolment.Key != key("laptop2") || res.Enrolment.HistoryOrZero().SentItems != 2 {
		t.Errorf("got %+v; want 2 items held of the already revoked current key", res)
	}
}
