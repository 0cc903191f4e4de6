package offsite

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// However much mail is discarded, the record can be uploaded, with every other decision.
//
//test:slow
func TestDiscardedFloodDoesNotFillTheRecord(t *testing.T) {
	r := newRig(t)
	revoked := revocation.Policy{Kind: state.PolicyTokenRevoked, Subject: "token", Value: "{}", ChangedAt: created}
	a := revocation.Record{V: 1, StoreCreated: r.store, Policies: []revocation.Policy{revoked}}
	copies := fmt.Sprintf(`[{"sender":"%s","target":"%[1]s","discarded":true}]`, r.key.Public())
	random, id := rand.NewChaCha8([32]byte{}), make([]byte, 140) // a sender chooses its IDs
	for i := range 180_000 {
		testkit.Must(random.Read(id))
		a.Policies = append(a.Policies, revocation.Policy{Kind: state.PolicyWithheld, Subject: store.WithheldPrefix + wire.EncodeBase64(id),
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
	if len(got) < 1000 || !slices.EqualFunc(got, want, func(p, q revocation.Policy) bool { return p.Subject == q.Subject }) {
		t.Errorf("got %d policies; want the revocation and the newest %d discards", len(got), len(want)-1)
	}
}

// Whatever hosts add, the limited record is valid and has every key of every revoked host.
func TestLimitHistory(t *testing.T) {
	const limit = 40_000
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		newKey := func() wire.PublicKey {
			return wire.PublicKey{1, byte(random.Uint32()), byte(random.Uint32()), byte(random.Uint32()), byte(random.Uint32())}
		}
		a, mustStay := revocation.Record{V: 1, StoreCreated: created}, map[wire.PublicKey]bool{}
		revoke := func(key wire.PublicKey) {
			a.Revoked = append(a.Revoked, revocation.Enrolment{Key: key, EnrolledAt: created, RevokedAt: created})
		}
		for host := range 1 + random.IntN(20) {
			key, revoked, rotations, size := newKey(), random.IntN(3) == 0, random.IntN(30), 500+random.IntN(7000)
			if host == 0 { // an ordinary host
				rotations, size = 1, 500
			}
			for range rotations {
				r := revocation.Rotation{Old: key, New: newKey(), Record: bytes.Repeat([]byte("x"), size), At: created.Add(time.Duration(random.IntN(100)) * time.Hour)}
				revoke(key)
				a.Rotations, mustStay[key], key = append(a.Rotations, r), revoked || host == 0, r.New
			}
			if revoked {
				revoke(key)
				mustStay[key] = true
			}
		}
		random.Shuffle(len(a.Rotations), func(i, j int) { a.Rotations[i], a.Rotations[j] = a.Rotations[j], a.Rotations[i] })
		before := testkit.Must(compressJSON(a))

		got, omitted := limitHistory(a, limit)
		if err := got.Validate(); err != nil || omitted != len(a.Rotations)-len(got.Rotations) || !bytes.Equal(before, testkit.Must(compressJSON(a))) {
			t.Fatalf("seed %d: got %v and %d omitted, or the argument was changed", seed, err, omitted)
		}
		size, rotated := 0, map[wire.PublicKey]bool{}
		for _, r := range got.Rotations {
			if rotated[r.Old] = true; len(r.Record) > 2 {
				size += len(r.Record) + rotationOverhead
			}
		}
		if size > limit {
			t.Errorf("seed %d: got %d bytes of rotations; want at most %d", seed, size, limit)
		}
		for _, r := range a.Rotations {
			if mustStay[r.Old] && !rotated[r.Old] {
				t.Fatalf("seed %d: the rotation of a revoked or ordinary host is missing", seed)
			}
		}
		for _, e := range a.Revoked {
			wasRotated := slices.ContainsFunc(a.Rotations, func(r revocation.Rotation) bool { return r.Old == e.Key })
			if kept := slices.Contains(got.Revoked, e); kept != (rotated[e.Key] || !wasRotated) {
				t.Fatalf("seed %d: a key was kept: %t; want every revoked key, and former keys only with their rotations", seed, kept)
			}
		}
	}
}
