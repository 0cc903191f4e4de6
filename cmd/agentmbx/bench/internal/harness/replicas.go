package harness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/driver"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// replicaRows are the rows of -replicas.
var replicaRows = []row{
	{"one", func(b *bench, ctx context.Context) error { return b.replicaPushes(ctx, 1) }},
	{"batch", func(b *bench, ctx context.Context) error { return b.replicaPushes(ctx, b.batch) }},
	{"cycle", (*bench).replicaCycle},
	{"wake", (*bench).wakeUps},
	{"empty", (*bench).emptyPolls},
	{"enrol", (*bench).measureEnrolments},
	{"idle", func(b *bench, ctx context.Context) error {
		clusters, err := b.startClusters(ctx, oneReplica)
		if err != nil {
			return err
		}
		return b.idlePolls(ctx, clusters[0].process, clusters[0].relayClient)
	}},
	{"memory", func(b *bench, ctx context.Context) error { return b.measureMemory(ctx, oneReplica) }},
}

// layout describes a relay to measure.
type layout struct {
	name     string
	replicas int // 0 means SQLite
	delayed  bool
	env      []string
}

var (
	onSQLite      = layout{name: "SQLite"}
	oneReplica    = layout{name: "PostgreSQL", replicas: 1}
	twoReplicas   = layout{name: "PostgreSQL, 2 replicas", replicas: 2}
	threeReplicas = layout{name: "PostgreSQL, 3 replicas", replicas: 3}
	slowNetwork   = layout{name: "PostgreSQL, +1 ms", replicas: 1, delayed: true}
)

// cluster is the Client of a relay with any number of replicas.
type cluster struct {
	*relayClient // of the first replica
	process      *process
	pushers      []*pusher // by replica
}

// Push picks a random replica, as a load balancer does.
func (c *cluster) Push(ctx context.Context, sender, n int) error {
	return c.pushers[rand.IntN(len(c.pushers))].Push(ctx, sender, n)
}

func (c *cluster) Close() {
	for _, p := range c.pushers {
		p.Close()
	}
	c.relayClient.Close()
}

func (b *bench) startClusters(ctx context.Context, layouts ...layout) (clusters []*cluster, err error) {
	for _, l := range layouts {
		p, err := b.startLayout(ctx, l)
		if err != nil {
			return nil, err
		}
		c := &cluster{process: p}
		if c.relayClient, err = b.connectRelay(ctx, p); err != nil {
			return nil, err
		}
		p.client = c
		for _, replica := range p.replicas() {
			push, err := b.newPusher(replica.url)
			if err != nil {
				return nil, err
			}
			push.key = c.key
			c.pushers = append(c.pushers, push)
		}
		clusters = append(clusters, c)
	}
	return clusters, nil
}

// startLayout starts a relay and returns its first replica.
func (b *bench) startLayout(ctx context.Context, l layout) (*process, error) {
	if l.replicas == 0 {
		return b.startServer(ctx, l.name, b.binary, l.env...)
	}
	key, err := wire.GenerateKey()
	if err != nil {
		return nil, err
	}
	dsn, err := b.postgres.createDatabase(ctx)
	if err == nil && l.delayed {
		dsn, err = b.delayedDSN(ctx, dsn, time.Millisecond)
	}
	if err != nil {
		return nil, err
	}
	replicas := make([]*process, l.replicas)
	for i := range replicas {
		if replicas[i], err = b.startServer(ctx, l.name, b.binary, append(l.env, "MBX_RELAY_DATABASE_URL="+dsn, "MBX_RELAY_KEY="+key.Seed())...); err != nil {
			return nil, err
		}
	}
	first := replicas[0]
	first.others, first.postgres, first.dsn = replicas[1:], b.postgres, dsn
	return first, nil
}

// compareLayouts starts the layouts and measures each with the entry that measure returns.
func (b *bench) compareLayouts(ctx context.Context, row string, measure func(*cluster) entry, layouts ...layout) error {
	clusters, err := b.startClusters(ctx, layouts...)
	if err != nil {
		return err
	}
	var entries []entry
	for _, c := range clusters {
		entries = append(entries, measure(c))
	}
	return b.compareEntries(ctx, row, entries)
}

func (c *cluster) newEntry(round func(context.Context) (sample, error)) entry {
	return entry{c.process.name, c.process, round}
}

func (b *bench) replicaPushes(ctx context.Context, n int) error {
	b.report.addNote("Each push goes to a random replica. Server CPU is the sum of the replicas', and peak memory is the largest replica's.")
	return b.compareLayouts(ctx, fmt.Sprintf("push, %d per request", n), func(c *cluster) entry {
		return b.pushEntry(c.process, b.senders, n)
	}, onSQLite, oneReplica, threeReplicas, slowNetwork)
}

func (b *bench) replicaCycle(ctx context.Context) error {
	b.report.addNote("The push, pull and ack rows run `agentmbx bench` and show the latency of a push.")
	return b.compareLayouts(ctx, "push, pull and ack", func(c *cluster) entry {
		return b.cycleEntry(c.process.name, c.process, b.binary)
	}, onSQLite, oneReplica, slowNetwork)
}

func (b *bench) wakeUps(ctx context.Context) error {
	b.report.addNote("A wake-up is the time from sending a push to one replica until a long poll on the other returns the item. It includes the commit.")
	measure := func(row string, hosts int) error {
		return b.compareLayouts(ctx, row, func(c *cluster) entry { return c.wakeEntry(hosts) }, onSQLite, twoReplicas)
	}
	if err := errors.Join(measure("wake-up, one host", 1), b.stopAll()); err != nil {
		return err
	}
	return measure(fmt.Sprintf("wake-up, %d hosts", b.senders), b.senders)
}

// wakeEntry measures hosts that each wait on the last replica for a push to the first.
func (c *cluster) wakeEntry(hosts int) entry {
	const headStart = 10 * time.Millisecond // lets the poll reach its wait
	plan, limit := c.closedLoop(hosts)
	cursors, far := make([]int64, hosts), c.pushers[len(c.pushers)-1]
	return c.newEntry(func(ctx context.Context) (sample, error) {
		var latency load.Histogram
		s, err := drive(ctx, c.process, plan, limit, 1, func(host int) error {
			var sent, received time.Time
			g, ctx := errgroup.WithContext(ctx)
			g.Go(func() error {
				page, err := far.api.Pull(ctx, caller(c.to[host]), client.PageQuery{After: cursors[host], Limit: 1, Epoch: c.epoch, Wait: 25 * time.Second})
				if err == nil && len(page.Items) == 0 {
					return errors.New("a long poll ended without the item")
				}
				received, cursors[host] = time.Now(), page.LastSeq
				return err
			})
			g.Go(func() error {
				if err := backoff.Sleep(ctx, headStart); err != nil {
					return err
				}
				sent = time.Now()
				return c.pushTo(ctx, host, c.to[host], 1)
			})
			if err := g.Wait(); err != nil {
				return err
			}
			latency.Add(received.Sub(sent))
			return nil
		})
		if err != nil {
			return s, err
		}
		s.p50, s.p99 = millis(latency.Quantile(0.5)), millis(latency.Quantile(0.99))
		s.stored, err = c.Collect(ctx)
		return s, err
	})
}

// emptyPolls measures the CPU time of long polls that end with no item, which is all
// that an idle host sends. The hosts are new, so that they miss the relay's cache of
// callers, as most do on a large relay.
func (b *bench) emptyPolls(ctx context.Context) error {
	plan, wait := driver.Plan{Senders: 500, Rate: 400}, time.Second
	if b.quick {
		plan, wait = driver.Plan{Senders: b.senders}, 0
	}
	rounds := 0
	b.report.addNote("Empty long polls come from uncached hosts at a fixed rate and wait 1 s, so only their CPU time is meaningful.")
	return b.compareLayouts(ctx, "empty long poll", func(c *cluster) entry {
		return c.newEntry(func(ctx context.Context) (sample, error) {
			rounds++
			hosts, err := load.NewHosts(fmt.Sprintf("idle-%d-", rounds), plan.Senders)
			if err == nil {
				err = c.enrolHosts(ctx, hosts)
			}
			if err != nil {
				return sample{}, err
			}
			s, err := drive(ctx, c.process, plan, 1, 1, func(host int) error {
				_, err := c.api.Pull(ctx, caller(hosts[host]), client.PageQuery{Limit: 1, Epoch: c.epoch, Wait: wait})
				return err
			})
			s.stored = s.acknowledged // a poll stores nothing that could be lost
			return s, err
		})
	}, onSQLite, oneReplica)
}

func (b *bench) measureEnrolments(ctx context.Context) error {
	plan, limit := b.closedLoop(b.senders)
	var serial atomic.Int64
	return b.compareLayouts(ctx, "enrolment", func(c *cluster) entry {
		return c.newEntry(func(ctx context.Context) (sample, error) {
			before, err := c.readTotal(ctx, "enrolments")
			if err != nil {
				return sample{}, err
			}
			s, err := drive(ctx, c.process, plan, limit, 1, func(int) error {
				h, err := load.NewHost(fmt.Sprint("new-", serial.Add(1)))
				if err != nil {
					return err
				}
				return c.enrolOne(ctx, h)
			})
			after, countErr := c.readTotal(ctx, "enrolments")
			s.stored = after - before
			return s, errors.Join(err, countErr)
		})
	}, onSQLite, oneReplica)
}
