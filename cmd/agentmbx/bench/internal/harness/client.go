package harness

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"path/filepath"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver pgx
	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pusher sends signed pushes to a relay or the bare log, with the client that hosts
// use. Each sender has its own target.
type pusher struct {
	*bench
	url       string
	transport *http.Transport
	api       *client.Client
	key       wire.PublicKey    // signs the server's accepts
	verified  []bool            // by sender: an accept has been verified
	presigned [][]*http.Request // by sender
}

func (b *bench) newPusher(url string) (p *pusher, err error) {
	p = &pusher{
		bench: b, url: url, transport: newPoolingTransport(),
		verified: make([]bool, b.senders), presigned: make([][]*http.Request, b.senders),
	}
	p.api, err = client.New(url, client.Options{Transport: p.transport})
	return p, err
}

// newPoolingTransport returns a host's transport, but without a proxy, and with an idle connection
// for any number of senders.
func newPoolingTransport() *http.Transport {
	t := client.NewTransport()
	t.Proxy = nil
	t.MaxIdleConns, t.MaxIdleConnsPerHost = 0, math.MaxInt
	return t
}

func caller(h *load.Host) client.Caller { return client.Caller{Host: h.Name, Key: h.Key} }

func (p *pusher) Close() { p.transport.CloseIdleConnections() }

func (p *pusher) Push(ctx context.Context, sender, n int) error {
	if ready := p.presigned[sender]; len(ready) > 0 {
		p.presigned[sender] = ready[1:]
		return p.sendPresigned(ready[0].WithContext(ctx), n)
	}
	return p.pushTo(ctx, sender, p.to[sender], n)
}

func (p *pusher) newItems(to *load.Host, n int) []client.Item {
	items := make([]client.Item, n)
	for i := range items {
		_, id, w := p.mail.Next()
		items[i] = client.Item{Kind: wire.KindEnvelope, ID: id, Target: to.Pub, Wire: w}
	}
	return items
}

// pushTo verifies only each sender's first accept, because verifying them all would
// cost the client more CPU time than the server uses. "agentmbx bench" verifies every one.
func (p *pusher) pushTo(ctx context.Context, sender int, to *load.Host, n int) error {
	results, err := p.api.Push(ctx, caller(p.from[sender]), p.newItems(to, n))
	if err != nil {
		return err
	}
	for _, r := range results {
		if r.Status != "accepted" || r.Sig == "" {
			return fmt.Errorf("an item has status %q and signature %q", r.Status, r.Sig)
		}
	}
	if !p.verified[sender] {
		p.verified[sender] = true
		_, err = wire.VerifyAccept(results[0].Accept, results[0].Sig, p.key)
	}
	return err
}

// recorder is a transport that keeps requests instead of sending them.
type recorder []*http.Request

func (rec *recorder) RoundTrip(r *http.Request) (*http.Response, error) {
	*rec = append(*rec, r)
	return nil, errors.New("recorded")
}

// presigner is a client that can sign its requests before a round.
type presigner interface {
	sign(ctx context.Context, senders, requests, n int) error
}

var (
	_ presigner = (*pusher)(nil)
	_ presigner = (*relayClient)(nil)
)

// sign prepares requests of n items for Push, replacing any that are left.
func (p *pusher) sign(ctx context.Context, senders, requests, n int) error {
	for sender := range senders {
		var rec recorder
		api, err := client.New(p.url, client.Options{Transport: &rec})
		if err != nil {
			return err
		}
		for range requests / senders {
			_, _ = api.Push(ctx, caller(p.from[sender]), p.newItems(p.to[sender], n)) // the recorder fails every call
		}
		p.presigned[sender] = rec
	}
	return nil
}

func (p *pusher) sendPresigned(r *http.Request, n int) error {
	body, err := p.fetchBody(r)
	if err == nil && bytes.Count(body, []byte(`"status":"accepted"`)) != n {
		err = fmt.Errorf("not all %d items were accepted: %.300s", n, body)
	}
	return err
}

func (p *pusher) fetchBody(r *http.Request) ([]byte, error) {
	res, err := p.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	return io.ReadAll(res.Body)
}

// relayClient is the Client of a relay.
type relayClient struct {
	*pusher
	epoch   string
	db      *sql.DB // the relay's store, read-only
	counted int64   // items in the store after the previous Collect
	keep    bool    // Collect leaves the queues as they are
}

// connectRelay enrols the senders and targets with a relay.
func (b *bench) connectRelay(ctx context.Context, p *process) (*relayClient, error) {
	push, err := b.newPusher(p.url)
	if err != nil {
		return nil, err
	}
	db, err := p.openStore()
	if err != nil {
		return nil, err
	}
	c := &relayClient{pusher: push, db: db}
	p.client = c
	info, err := c.api.Info(ctx, nil)
	if err != nil {
		return nil, err
	}
	c.key, c.epoch = info.RelayKey, info.Epoch
	if c.counted, err = c.readTotal(ctx, "items"); err != nil {
		return nil, err
	}
	if err := c.enrolHosts(ctx, b.from); err != nil {
		return nil, err
	}
	return c, c.enrolHosts(ctx, b.to)
}

// openStore opens the relay's store for reading.
func (p *process) openStore() (*sql.DB, error) {
	if p.postgres != nil {
		return sql.Open("pgx", p.dsn+"&search_path=agentmbx_relay")
	}
	path := filepath.Join(p.dir, sqlite.FileName)
	return sql.Open("sqlite", (&url.URL{Scheme: "file", Path: path, RawQuery: "mode=ro&_pragma=busy_timeout(5000)"}).String())
}

func (c *relayClient) Close() {
	c.pusher.Close()
	_ = c.db.Close() // read-only
}

func (c *relayClient) enrolHosts(ctx context.Context, hosts []*load.Host) error {
	var g errgroup.Group
	g.SetLimit(16)
	for _, h := range hosts {
		g.Go(func() error { return c.enrolOne(ctx, h) })
	}
	return g.Wait()
}

func (c *relayClient) enrolOne(ctx context.Context, h *load.Host) error {
	challenge, err := c.api.Challenge(ctx, caller(h))
	if err != nil {
		return err
	}
	return c.api.Enrol(ctx, caller(h), "", challenge, nil)
}

// readTotal returns the number of items or enrolments in the relay's store.
func (c *relayClient) readTotal(ctx context.Context, what string) (n int64, err error) {
	err = c.db.QueryRowContext(ctx, "SELECT value FROM totals WHERE name = $1", what).Scan(&n)
	return n, err
}

// Collect acknowledges every queue and returns the number of items that the relay deleted.
func (c *relayClient) Collect(ctx context.Context) (n int64, err error) {
	if c.keep {
		before := c.counted
		c.counted, err = c.readTotal(ctx, "items")
		return c.counted - before, err
	}
	for _, h := range c.to {
		page, err := c.api.Pull(ctx, caller(h), client.PageQuery{Limit: 1, Epoch: c.epoch})
		if err != nil {
			return 0, err
		}
		if len(page.Items) == 0 {
			continue
		}
		acked, err := c.api.Ack(ctx, caller(h), c.epoch, page.HeadSeq)
		if err != nil {
			return 0, err
		}
		n += acked.Deleted
	}
	return n, nil
}

// fillQueue adds n items to a sender's queue.
func (c *relayClient) fillQueue(ctx context.Context, sender, n int) error {
	for ; n > 0; n -= c.batch {
		if err := c.pushTo(ctx, sender, c.to[sender], min(n, c.batch)); err != nil {
			return err
		}
	}
	return nil
}

// fillQueues adds n items to each of the first queues.
func (c *relayClient) fillQueues(ctx context.Context, queues, n int) error {
	var g errgroup.Group
	for sender := range queues {
		g.Go(func() error { return c.fillQueue(ctx, sender, n) })
	}
	return g.Wait()
}
