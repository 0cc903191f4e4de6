package relay_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// queue returns the items queued for a key, whether or not it is enrolled.
func (r *rig) queue(h *wiretest.Host) (items []store.Item) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		return v.Page(h.Pub(), 0, 1000, func(it store.Item) bool { items = append(items, it); return true })
	})
	return items
}

// queued lists the items of a queue as "1:id 2:id".
func (r *rig) queued(h *wiretest.Host) string {
	r.t.Helper()
	return seqs(r.queue(h))
}

func seqs(items []store.Item) string {
	var s []string
	for _, it := range items {
		s = append(s, fmt.Sprintf("%d:%s", it.Seq, it.ID))
	}
	return strings.Join(s, " ")
}

func (r *rig) usage(h *wiretest.Host) (u store.Usage) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) { u, err = v.QueueUsage(h.Pub()); return err })
	return u
}

func (r *rig) accountUsage(name string) (u store.Usage) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) { u, err = v.AccountUsage(name); return err })
	return u
}

func (r *rig) totals() (t store.Totals) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) { t, err = v.Totals(); return err })
	return t
}

func (r *rig) enrolment(h *wiretest.Host) (e store.Enrolment, found bool) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) {
		if e, err = v.Enrolment(h.Pub()); errors.Is(err, store.ErrNotFound) {
			return nil
		}
		found = err == nil
		return err
	})
	return e, found
}

// log returns the relay log entries of an operation, oldest first.
func (r *rig) log(op string) (ops []store.Op) {
	r.t.Helper()
	r.View(func(v store.Reader) (err error) { ops, err = v.Log(op, 0, 100); return err })
	slices.Reverse(ops)
	return ops
}

// refused checks that err is a refusal with the given kind and code.
func refused(t testing.TB, what string, err error, kind relay.Kind, code string) *relay.Error {
	t.Helper()
	var e *relay.Error
	if !errors.As(err, &e) {
		t.Fatalf("%s: got %v; want a refusal of kind %d, code %q", what, err, kind, code)
	}
	if e.Kind != kind || e.Code != code {
		t.Errorf("%s: got kind %d, code %q (%s); want kind %d, code %q", what, e.Kind, e.Code, e.Text, kind, code)
	}
	return e
}
