// Package storetest is the conformance suite that every backend of package store must
// pass. It uses only the store interfaces.
package storetest

import (
	"context"
	"crypto/sha256"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Config holds the settings that the suite passes to a new store.
type Config struct {
	Key      wire.PublicKey   // the relay key that the store is bound to
	Now      func() time.Time // the clock
	SeqFloor func() int64     // no seq is allocated below it
}

// An Opener prepares an empty store and returns a function that opens it. The suite calls
// open again after Close, and expects the same data.
type Opener func(t *testing.T, c Config) (open func() (store.Store, error))

// Run runs the conformance suite. Each test gets a new store from open.
func Run(t *testing.T, open Opener) {
	for _, area := range []struct {
		name  string
		tests []subtest
	}{
		{"updates", updateTests},
		{"life", lifecycleTests},
		{"hosts", hostTests},
		{"accounts", accountTests},
		{"purge", purgeTests},
		{"queues", queueTests},
		{"counters", counterTests},
		{"sweeps", sweepTests},
		{"rotation", rotationTests},
		{"held", heldTests},
		{"trace", traceTests},
		{"search", searchTests},
		{"released", releaseTests},
		{"lists", listTests},
		{"runs", runTests},
		{"alerts", alertTests},
		{"evidence", evidenceTests},
		{"policies", policyTests},
		{"rollups", rollupTests},
		{"meta", metaTests},
		{"model", modelTests},
	} {
		t.Run(area.name, func(t *testing.T) {
			for _, st := range area.tests {
				t.Run(st.name, func(t *testing.T) {
					t.Parallel()
					st.run(Start(t, open))
				})
			}
		})
	}
}

type subtest struct {
	name string
	run  func(h *Harness)
}

// epoch0 is when the suite's clock starts.
var epoch0 = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// RelayKey is the key that the suite's stores are bound to.
var RelayKey = Key("relay")

// Harness holds an open store under test, its clock and its sequence floor. When the test
// ends, it checks the store's integrity and closes it.
type Harness struct {
	*testing.T
	store.Store
	open   func() (store.Store, error)
	clock  testkit.Clock
	floor  atomic.Int64
	closed bool
}

// Start opens an empty store. Its clock does not advance by itself, and its sequence floor
// is 0, so seqs begin at 1.
func Start(t *testing.T, open Opener) *Harness {
	t.Helper()
	h := &Harness{T: t}
	h.clock.Set(epoch0)
	h.open = open(t, Config{Key: RelayKey, Now: h.Now, SeqFloor: h.floor.Load})
	h.mustOpen()
	t.Cleanup(func() {
		if !h.closed {
			h.checkedClose()
		}
	})
	return h
}

// Now returns the time on the test's clock.
func (h *Harness) Now() time.Time { return h.clock.Now() }

func (h *Harness) mustOpen() {
	h.Helper()
	s, err := h.open()
	testkit.Succeeds(h, "open", err)
	h.Store, h.closed = s, false
}

// checkedClose runs Store.Check and closes the store. It fails the test if either returns
// an error.
func (h *Harness) checkedClose() {
	h.Helper()
	h.closed = true
	if err := h.Check(context.Background()); err != nil {
		h.Errorf("check before close: got %v; want a store that agrees with itself", err)
	}
	if err := h.Close(); err != nil {
		h.Errorf("close: got %v; want nil", err)
	}
}

// Reopen closes the store and opens it again.
func (h *Harness) Reopen() {
	h.Helper()
	h.checkedClose()
	h.mustOpen()
}

// Write runs fn in an Update that must succeed.
func (h *Harness) Write(fn func(tx store.Tx) error) {
	h.Helper()
	testkit.Succeeds(h, "update", h.Update(h.Context(), fn))
}

// Read runs fn in a View that must succeed.
func (h *Harness) Read(fn func(r store.Reader) error) {
	h.Helper()
	testkit.Succeeds(h, "view", h.View(h.Context(), fn))
}

// get runs read in a View that must succeed, and returns its result.
func (h *Harness) get[T any](read func(r store.Reader) (T, error)) T {
	h.Helper()
	v, err := store.View(h.Context(), h.Store, read)
	testkit.Succeeds(h, "view", err)
	return v
}

// tryGet is like get, but returns the error of read.
func (h *Harness) tryGet[T any](read func(r store.Reader) (T, error)) (v T, err error) {
	h.Helper()
	h.Read(func(r store.Reader) error { v, err = read(r); return nil })
	return v, err
}

// apply runs write in an Update that must succeed, and returns its result.
func (h *Harness) apply[T any](write func(tx store.Tx) (T, error)) T {
	h.Helper()
	v, err := store.Update(h.Context(), h.Store, write)
	testkit.Succeeds(h, "update", err)
	return v
}

// collect returns all the rows of a listing.
func (h *Harness) collect[T any](list func(r store.Reader, each func(T) bool) error) (rows []T) {
	h.Helper()
	h.Read(func(r store.Reader) error {
		rows = nil
		return list(r, func(row T) bool { rows = append(rows, row); return true })
	})
	return rows
}

// column returns one value for each row.
func column[T, V any](rows []T, value func(T) V) (values []V) {
	for _, row := range rows {
		values = append(values, value(row))
	}
	return values
}

// want fails the test unless got and want print the same with %+v.
func want[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	testkit.EqualPrinted(t, what, got, want)
}

var wantErr = testkit.ErrorIs

// wantRefused fails the test unless an Update that runs fn returns an error.
func (h *Harness) wantRefused(what string, fn func(tx store.Tx) error) {
	h.Helper()
	if h.Update(h.Context(), fn) == nil {
		h.Errorf("%s: got nil; want an error", what)
	}
}

// Key returns a public key derived from label.
func Key(label string) wire.PublicKey { return sha256.Sum256([]byte("storetest key " + label)) }

// Mail returns an item of size bytes from sender to target, accepted at the start of the
// suite's clock. Its content depends on id and target.
func Mail(target, sender wire.PublicKey, id string, size int) store.Item {
	seed := id + string(target[:4])
	return mailOf(target, sender, id, strings.Repeat(seed, size/len(seed)+1)[:size])
}

func mailOf(target, sender wire.PublicKey, id, text string) store.Item {
	return store.Item{
		Target: target, Kind: store.KindEnvelope, ID: id, Sender: sender, SenderHost: "sender-host",
		Hash: sha256.Sum256([]byte(text)), Size: int64(len(text)), AcceptedAt: epoch0, Wire: []byte(text),
	}
}

// insert queues an item of 100 bytes and returns its seq.
func insert(tx store.Tx, target, sender wire.PublicKey, id string) (int64, error) {
	return tx.Insert(Mail(target, sender, id, 100))
}

// queueItems inserts an item for each ID, in one transaction.
func (h *Harness) queueItems(target, sender wire.PublicKey, ids ...string) (seqs []int64) {
	h.Helper()
	h.Write(func(tx store.Tx) error {
		seqs = nil
		for _, id := range ids {
			seq, err := insert(tx, target, sender, id)
			if err != nil {
				return err
			}
			seqs = append(seqs, seq)
		}
		return nil
	})
	return seqs
}

func (h *Harness) ackThrough(target wire.PublicKey, through int64) (deleted int64) {
	h.Helper()
	return h.apply(func(tx store.Tx) (int64, error) { return tx.AckThrough(target, through) })
}

func liveEnrolment(key wire.PublicKey, name, account string) store.Enrolment {
	e := store.Enrolment{Key: key, Name: name, OwnerFP: "own-" + name, AuthorizedBy: "host-key", EnrolledAt: epoch0}
	if account != "" {
		e.Account, e.Org, e.AuthorizedBy = account, "org-"+account, "jwks"
	}
	return e
}

func (h *Harness) putEnrolment(e store.Enrolment) {
	h.Helper()
	h.Write(func(tx store.Tx) error { return tx.PutEnrolment(e) })
}

// queuedIDs returns the IDs of a target's queued items, in order.
func queuedIDs(r store.Reader, target wire.PublicKey) (list []string, err error) {
	err = r.Page(target, 0, 1<<30, func(it store.Item) bool {
		list = append(list, it.ID)
		return true
	})
	return list, err
}

func (h *Harness) queuedIDs(target wire.PublicKey) []string {
	h.Helper()
	return h.get(func(r store.Reader) ([]string, error) { return queuedIDs(r, target) })
}

func (h *Harness) readDedup(sender wire.PublicKey, id string, target wire.PublicKey) (store.Dedup, error) {
	h.Helper()
	d, err := h.tryGet(func(r store.Reader) (store.Dedup, error) { return r.Dedup(sender, id, target) })
	if !errors.Is(err, store.ErrNotFound) {
		testkit.Succeeds(h, "view", err)
	}
	return d, err
}

// wantDedupSeq fails the test unless an item has a dedup row with seq. It returns the row.
func (h *Harness) wantDedupSeq(what string, sender wire.PublicKey, id string, target wire.PublicKey, seq int64) store.Dedup {
	h.Helper()
	d, err := h.readDedup(sender, id, target)
	if err != nil || d.Seq != seq {
		h.Errorf("%s: got %+v, %v; want the dedup row of seq %d", what, d, err, seq)
	}
	return d
}
