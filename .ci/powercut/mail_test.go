//go:build linux

package powercut

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// storeDir is nested, so that the first start has several folders to create.
const storeDir = "srv/mail/store"

const serve = "relay serve --bind 127.0.0.1 --port 0"

// A relay is a running relay and a client of it.
type relay struct {
	*process
	*client.Client
	info client.Info
}

// startRelay starts the relay, which must come up without manual repair.
func (m *machine) startRelay() *relay {
	m.Helper()
	p := m.start(serve)
	address := p.address()
	if address == "" {
		m.Fatalf("the relay does not start: %s", p)
	}
	client, err := client.New("http://"+address, client.Options{Timeout: waitLimit})
	m.check(err)
	m.Cleanup(client.Close)
	info, err := client.Info(context.Background(), nil)
	if err != nil {
		m.Fatalf("the relay does not serve: %v: %s", err, p)
	}
	return &relay{p, client, info}
}

func callerOf(h *wiretest.Host) client.Caller {
	return client.Caller{Host: h.Name, Key: h.Key}
}

func (r *relay) enrol() *wiretest.Host {
	h := wiretest.NewHost(fmt.Sprint("host", r.m.random.Uint64()))
	challenge, err := r.Challenge(context.Background(), callerOf(h))
	r.m.check(err)
	r.m.check(r.Enrol(context.Background(), callerOf(h), "", challenge, nil))
	return h
}

// queue returns every item that waits for a host.
func (r *relay) queue(host client.Caller) (items []client.PulledItem, err error) {
	for page := (client.Page{More: true}); page.More; {
		if page, err = r.Pull(context.Background(), host, client.PageQuery{After: page.LastSeq, Limit: 500}); err != nil {
			return items, err
		}
		items = append(items, page.Items...)
	}
	return items, nil
}

func unauthorised(err error) bool {
	status, ok := errors.AsType[*client.StatusError](err)
	return ok && status.Status == http.StatusUnauthorized
}

// checkStore takes a backup, which checks the store's pages, counters and hashes.
func (m *machine) checkStore() *process {
	m.Helper()
	dir := filepath.Join(m.dir, "check")
	m.check(os.RemoveAll(dir))
	m.check(os.Mkdir(dir, 0o700))
	return m.run("relay backup --plain --json", dir)
}

// A ledger records the pushes, acks and revocations that a relay has confirmed. Its push
// and receive methods are safe for concurrent use.
type ledger struct {
	epoch        string
	sender       *wiretest.Host
	idle, reader *wiretest.Host // only reader acks its mail
	revoked      []*wiretest.Host

	mu         sync.Mutex
	items      map[string]record
	unanswered []client.Item
	acked      int64 // the reader's last confirmed ack
}

type record struct {
	client.Item
	accepted bool
	pulledAt int64 // the sequence number at which the reader received it
}

func newLedger(r *relay) *ledger {
	return &ledger{epoch: r.info.Epoch, sender: r.enrol(), idle: r.enrol(), reader: r.enrol(), items: map[string]record{}}
}

// A batch is a number of messages and the size of each.
type batch struct{ count, size int }

var (
	oneMessage = batch{1, 900}
	largeBatch = batch{10, 24_000} // starts a background checkpoint on a large disk
)

// push sends new mail and reports whether the relay accepted all of it.
func (l *ledger) push(r *relay, to *wiretest.Host, b batch) bool {
	items := make([]client.Item, b.count)
	for i := range items {
		id, sealed := l.sender.Envelope(to, "test", strings.Repeat("x", b.size))
		items[i] = client.Item{Kind: wire.KindEnvelope, ID: id, Target: to.Pub(), Wire: sealed}
	}
	return l.pushItems(r, items)
}

func (l *ledger) pushItems(r *relay, items []client.Item) bool {
	results, err := r.Push(context.Background(), callerOf(l.sender), items)
	l.mu.Lock()
	defer l.mu.Unlock()
	before := len(l.unanswered)
	for i, item := range items {
		known := l.items[item.ID]
		known.Item, known.accepted = item, err == nil && results[i].Accept != nil
		l.items[item.ID] = known
		if !known.accepted {
			l.unanswered = append(l.unanswered, item)
		}
	}
	return len(l.unanswered) == before
}

func (l *ledger) mustPush(r *relay, b batch) {
	r.m.Helper()
	if !l.push(r, l.idle, b) {
		r.m.Fatalf("the relay refuses mail: %s", r.process)
	}
}

// retry pushes unanswered mail again, as a host does.
func (l *ledger) retry(r *relay) {
	r.m.await("the relay to accept mail again", func() bool {
		items := l.unanswered
		l.unanswered = nil
		for part := range slices.Chunk(items, 50) {
			l.pushItems(r, part)
		}
		return len(l.unanswered) == 0
	})
}

// receive pulls and acks the reader's mail. The relay may fail at any point.
func (l *ledger) receive(r *relay) {
	items, _ := r.queue(callerOf(l.reader)) // use the items that arrived before any error
	if len(items) == 0 {
		return
	}
	l.mu.Lock()
	for _, item := range items {
		known := l.items[item.ID]
		if known.pulledAt != 0 && known.pulledAt != item.Seq {
			r.m.Errorf("item %s was delivered twice, as %d and %d", item.ID, known.pulledAt, item.Seq)
		}
		known.pulledAt = item.Seq
		l.items[item.ID] = known
	}
	l.mu.Unlock()
	last := items[len(items)-1].Seq
	if _, err := r.Ack(context.Background(), callerOf(l.reader), l.epoch, last); err == nil {
		l.acked = last
	}
}

// revoke revokes a host, and records that if the command reports success.
func (l *ledger) revoke(m *machine, h *wiretest.Host) {
	if m.start("relay admin enrolments revoke --reason test --yes", h.Name).wait() == 0 {
		l.revoked = append(l.revoked, h)
	}
}

const lossMessage = "accepted items are lost"

// audit checks the mail and the store.
func (l *ledger) audit(r *relay) {
	r.m.Helper()
	l.checkMail(r)
	r.m.checkStore()
}

// checkMail requires that every accepted item was received or is queued, once and
// unchanged, and that revoked hosts are refused.
func (l *ledger) checkMail(r *relay) {
	m := r.m
	m.Helper()
	missing := maps.Clone(l.items)
	var pullErrors error
	for _, host := range []*wiretest.Host{l.idle, l.reader} {
		items, err := r.queue(callerOf(host))
		pullErrors = errors.Join(pullErrors, err)
		for _, item := range items {
			want, ok := missing[item.ID]
			switch {
			case !ok, want.pulledAt != 0 && want.pulledAt != item.Seq:
				m.Fatalf("item %s is queued twice, or does not belong in this store", item.ID)
			case !bytes.Equal(item.Wire, want.Wire):
				m.Fatalf("item %s has changed", item.ID)
			case host == l.reader && item.Seq <= l.acked:
				m.Fatalf("item %s is back after its ack", item.ID)
			}
			delete(missing, item.ID)
		}
	}
	maps.DeleteFunc(missing, func(_ string, item record) bool { return !item.accepted || item.pulledAt != 0 })
	if len(missing) > 0 {
		m.Fatalf("%d of %d %s (pull errors: %v)", len(missing), len(l.items), lossMessage, pullErrors)
	}
	m.check(pullErrors)
	if r.info.Epoch != l.epoch {
		m.Fatalf("the epoch has changed: %s", r.process)
	}
	for _, host := range l.revoked {
		if _, err := r.queue(callerOf(host)); !unauthorised(err) {
			m.Fatalf("pull of a revoked host: got %v; want status 401", err)
		}
	}
}

// restart starts the relay after a failure, audits it and repeats unanswered pushes.
func (l *ledger) restart(m *machine) *relay {
	m.Helper()
	r := m.startRelay()
	l.audit(r)
	l.retry(r)
	return r
}
