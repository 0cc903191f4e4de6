package offsite

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Uploads of changes keep their full record and the one before it, however many follow.
func TestChangesKeepTheirFullRecords(t *testing.T) {
	r := newRig(t)
	o := PutOptions{Key: r.key, Now: created}
	record := func(id int64) Record { return Record{Access: Access{V: 1, StoreCreated: r.store, LastDenial: id}} }
	must(r.PutRecord(t.Context(), record(1), o))
	full := must(r.PutRecord(t.Context(), record(2), o))
	last := full
	for id := int64(3); id <= 20; id++ {
		last = must(r.PutChanges(t.Context(), record(id), last, o))
	}
	r.wantRecords(0, 2, 20)
	keys := r.server.Keys()
	if len(keys) != keepRecords+2 {
		t.Errorf("got %d objects; want %d uploads of changes and 2 full records", len(keys), keepRecords)
	}
	if _, err := r.PutChanges(t.Context(), record(21), full, o); !errors.Is(err, ErrNeedsFullRecord) {
		t.Errorf("after another upload: got %v; want ErrNeedsFullRecord", err)
	}

	base := keys[slices.IndexFunc(keys, func(key string) bool { return strings.HasSuffix(key, full.Name) })]
	r.server.Delete(base)
	r.wantRecords(1, 1, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20)
	if _, err := r.PutChanges(t.Context(), record(21), last, o); !errors.Is(err, ErrNeedsFullRecord) {
		t.Errorf("without the full record: got %v; want ErrNeedsFullRecord", err)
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
		a, mustStay := Access{V: 1, StoreCreated: created}, map[wire.PublicKey]bool{}
		revoke := func(key wire.PublicKey) {
			a.Revoked = append(a.Revoked, sqlite.RevokedEnrolment{Key: key, EnrolledAt: created, RevokedAt: created})
		}
		for host := range 1 + random.IntN(20) {
			key, revoked, rotations, size := newKey(), random.IntN(3) == 0, random.IntN(30), 500+random.IntN(7000)
			if host == 0 { // an ordinary host
				rotations, size = 1, 500
			}
			for range rotations {
				r := sqlite.AccessRotation{Old: key, New: newKey(), Record: bytes.Repeat([]byte("x"), size), At: created.Add(time.Duration(random.IntN(100)) * time.Hour)}
				revoke(key)
				a.Rotations, mustStay[key], key = append(a.Rotations, r), revoked || host == 0, r.New
			}
			if revoked {
				revoke(key)
				mustStay[key] = true
			}
		}
		random.Shuffle(len(a.Rotations), func(i, j int) { a.Rotations[i], a.Rotations[j] = a.Rotations[j], a.Rotations[i] })
		before := must(zip(a))

		got, omitted := limitHistory(a, limit)
		if err := got.Validate(); err != nil || omitted != len(a.Rotations)-len(got.Rotations) || !bytes.Equal(before, must(zip(a))) {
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
			wasRotated := slices.ContainsFunc(a.Rotations, func(r sqlite.AccessRotation) bool { return r.Old == e.Key })
			if kept := slices.Contains(got.Revoked, e); kept != (rotated[e.Key] || !wasRotated) {
				t.Fatalf("seed %d: a key was kept: %t; want every revoked key, and former keys only with their rotations", seed, kept)
			}
		}
	}
}

func TestRefusalsAdmitNobody(t *testing.T) {
	key := func(b byte) wire.PublicKey { return wire.PublicKey{b} }
	r := Record{Access: Access{
		Revoked:   []sqlite.RevokedEnrolment{{Key: key('a')}, {Key: key('b')}, {Key: key('x')}},
		Rotations: []sqlite.AccessRotation{{Old: key('a'), New: key('b')}, {Old: key('x'), New: key('y')}},
		Lifted:    []sqlite.LiftedDenial{{ID: 1}},
		Policies: []sqlite.AccessPolicy{
			{Kind: "admin-token-revoked", Value: `{}`}, {Kind: "withheld", Value: "[]"}, {Kind: "admission", Value: `{"state":"rejected"}`}, {Kind: "authority", Value: `{"name":"approval"}`},
			{Kind: "withheld"}, {Kind: "admission", Value: `{"state":"approved"}`}, {Kind: "authority", Value: `{"name":"host-key"}`},
			{Kind: "authority"}, {Kind: "invite", Value: `{}`}, {Kind: "admin-token", Value: `{}`}, {Kind: "admin-token-revoked"},
		},
	}}
	got := r.Refusals()
	if len(got.Revoked) != 2 || len(got.Rotations) != 1 || got.Rotations[0].New != key('b') || len(got.Lifted) != 0 || !slices.Equal(got.Policies, r.Access.Policies[:4]) {
		t.Errorf("got %+v; want the two keys of the revoked host, and the first four policies", got)
	}
}
