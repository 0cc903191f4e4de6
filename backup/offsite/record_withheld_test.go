package offsite

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// However much mail is discarded, the record can be uploaded, with every other decision.
func TestDiscardedFloodDoesNotFillTheRecord(t *testing.T) {
	r := newRig(t)
	revocation := sqlite.AccessPolicy{Kind: store.PolicyTokenRevoked, Subject: "token", Value: "{}", ChangedAt: created}
	a := Access{V: 1, StoreCreated: r.store, Policies: []sqlite.AccessPolicy{revocation}}
	copies := fmt.Sprintf(`[{"sender":"%s","target":"%[1]s","discarded":true}]`, r.key.Public())
	random, id := rand.NewChaCha8([32]byte{}), make([]byte, 140) // a sender chooses its IDs
	for i := range 180_000 {
		must(random.Read(id))
		a.Policies = append(a.Policies, sqlite.AccessPolicy{Kind: store.PolicyWithheld, Subject: store.WithheldPrefix + wire.EncodeBase64(id),
			Value: copies, ChangedAt: created.Add(time.Duration(i) * time.Second)})
	}
	o := PutOptions{Key: r.key, Now: created}
	stored, err := r.PutRecord(t.Context(), Record{Access: a}, o)
	if err != nil {
		t.Fatal(err)
	}
	records, _, err := r.CurrentAccess(t.Context(), r.store, o)
	if err != nil {
		t.Fatal(err)
	}
	got, want := records[0].Policies, slices.Delete(a.Policies, 1, 1+stored.OmittedItems)
	if len(got) < 1000 || !slices.EqualFunc(got, want, func(p, q sqlite.AccessPolicy) bool { return p.Subject == q.Subject }) {
		t.Errorf("got %d policies; want the revocation and the newest %d discards", len(got), len(want)-1)
	}
}
