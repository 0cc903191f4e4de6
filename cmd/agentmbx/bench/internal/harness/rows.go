package harness

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/driver"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// row is a measurement, with its name for -only.
type row struct {
	name    string
	measure func(*bench, context.Context) error
}

// rows is in the order of the table.
var rows = []row{
	{"one", func(b *bench, ctx context.Context) error {
		return b.measurePushes(ctx, "push, 1 per request", b.senders, 1)
	}},
	{"batch", func(b *bench, ctx context.Context) error {
		return b.measurePushes(ctx, fmt.Sprintf("push, %d per request", b.batch), b.senders, b.batch)
	}},
	{"lone", func(b *bench, ctx context.Context) error { return b.measurePushes(ctx, "push, one sender", 1, 1) }},
	{"cycle", (*bench).measureCycle},
	{"full", (*bench).fullStore},
	{"depth", (*bench).deepQueues},
	{"pull", (*bench).measurePulls},
	{"poll", (*bench).pollLatency},
	{"idle", func(b *bench, ctx context.Context) error {
		p, c, err := b.startRelay(ctx, "relay", b.binary)
		if err != nil {
			return err
		}
		return b.idlePolls(ctx, p, c)
	}},
	{"memory", func(b *bench, ctx context.Context) error { return b.measureMemory(ctx, onSQLite) }},
}

func rowNames(rows []row) (names []string) {
	for _, r := range rows {
		names = append(names, r.name)
	}
	return names
}

// startRelay runs "relay serve" on the store in b.newDir(), with default settings except
// for rates, quotas and env.
func (b *bench) startRelay(ctx context.Context, name, binary string, env ...string) (*process, *relayClient, error) {
	p, err := b.startServer(ctx, name, binary, env...)
	if err != nil {
		return nil, nil, err
	}
	c, err := b.connectRelay(ctx, p)
	return p, c, err
}

func (b *bench) startServer(ctx context.Context, name, binary string, env ...string) (*process, error) {
	_, limits := liftedLimits()
	return b.serveRelay(ctx, name, binary, append(limits, env...))
}

// serveRelay runs "relay serve" with the settings in env.
func (b *bench) serveRelay(ctx context.Context, name, binary string, env []string) (*process, error) {
	env = append([]string{"MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off"}, env...) // either job would distort a round
	return b.startProcess(ctx, name, b.newDir(), env, binary, "relay", "serve", "--port", "0", "--store-dir", b.newDir())
}

// startBinaries starts the relay and then the earlier binary, if there is one.
func (b *bench) startBinaries(ctx context.Context) error {
	_, _, err := b.startRelay(ctx, "relay", b.binary)
	if err == nil && b.other != "" {
		_, _, err = b.startRelay(ctx, filepath.Base(b.other), b.other)
	}
	return err
}

// comparePushes compares all running servers.
func (b *bench) comparePushes(ctx context.Context, row string, senders, n int) error {
	var entries []entry
	for _, p := range b.running {
		entries = append(entries, b.pushEntry(p, senders, n))
	}
	return b.compareEntries(ctx, row, entries)
}

func (b *bench) measurePushes(ctx context.Context, row string, senders, n int) error {
	if err := b.startBinaries(ctx); err != nil {
		return err
	}
	for _, peer := range b.peers {
		if senders == 1 && !peer.SingleSender {
			continue
		}
		p, err := b.startChild(ctx, peer.Name, b.newDir())
		if err != nil {
			return err
		}
		if p.client, err = peer.Connect(ctx, p.url, senders, b.mail); err != nil {
			return err
		}
		b.report.addNote(peer.Note)
	}
	if senders > 1 {
		if err := b.startBare(ctx); err != nil {
			return err
		}
	}
	return b.comparePushes(ctx, row, senders, n)
}

func (b *bench) measureCycle(ctx context.Context) error {
	if err := b.startBinaries(ctx); err != nil {
		return err
	}
	entries := []entry{b.cycleEntry("relay", b.running[0], b.binary)}
	if b.other != "" {
		// The third entry separates changes in the relay from changes in the client.
		p := b.running[1]
		entries = append(entries, b.cycleEntry(p.name, p, b.other), b.cycleEntry(p.name+", current client", p, b.binary))
	}
	b.report.addNote("The push, pull and ack rows run each binary's own `agentmbx bench` and show the latency of a push.")
	return b.compareEntries(ctx, "push, pull and ack", entries)
}

func (b *bench) cycleEntry(name string, p *process, binary string) entry {
	push := func(l load.Latency) load.Quantiles { return l.Push }
	return b.commandEntry(name, p, binary, push, fmt.Sprintf("--senders %d --targets %[1]d", b.senders))
}

func (b *bench) fullStore(ctx context.Context) error {
	if err := b.createFullStore(ctx, b.newDir()); err != nil {
		return err
	}
	_, full, err := b.startRelay(ctx, fmt.Sprintf("relay, %s items stored", humanize.Comma(int64(b.storedItems))), b.binary)
	if err != nil {
		return err
	}
	if full.counted != int64(b.storedItems) {
		return fmt.Errorf("the full store has %d items instead of %d", full.counted, b.storedItems)
	}
	if _, _, err := b.startRelay(ctx, "relay, empty store", b.binary); err != nil {
		return err
	}
	b.report.addNote(fmt.Sprintf("The full store also has %s enrolled hosts.", humanize.Comma(int64(b.storedHosts))))
	if err := b.comparePushes(ctx, "full store, 1 per request", b.senders, 1); err != nil {
		return err
	}
	return b.comparePushes(ctx, fmt.Sprintf("full store, %d per request", b.batch), b.senders, b.batch)
}

// startDeepAndEmpty starts a relay with b.depth items in some queues, then an empty one.
func (b *bench) startDeepAndEmpty(ctx context.Context, queues int) error {
	_, deep, err := b.startRelay(ctx, fmt.Sprintf("relay, %s or more per queue", humanize.Comma(int64(b.depth))), b.binary)
	if err != nil {
		return err
	}
	if err := deep.fillQueues(ctx, queues, b.depth); err != nil {
		return err
	}
	deep.keep = true
	if _, err := deep.Collect(ctx); err != nil {
		return err
	}
	_, _, err = b.startRelay(ctx, "relay, short queues", b.binary)
	return err
}

func (b *bench) deepQueues(ctx context.Context) error {
	if err := b.startDeepAndEmpty(ctx, b.senders); err != nil {
		return err
	}
	return b.comparePushes(ctx, "deep queues, 1 per request", b.senders, 1)
}

// measurePulls measures one host that pulls and acknowledges full pages.
func (b *bench) measurePulls(ctx context.Context) error {
	const pages = 6
	if err := b.startDeepAndEmpty(ctx, 1); err != nil {
		return err
	}
	var entries []entry
	for _, p := range b.running {
		c, host := p.client.(*relayClient), caller(b.to[0])
		entries = append(entries, entry{p.name, p, func(ctx context.Context) (sample, error) {
			if err := c.fillQueue(ctx, 0, pages*b.page); err != nil {
				return sample{}, err
			}
			var pulled int64
			s, err := drive(ctx, p, driver.Plan{Senders: 1}, pages, b.page, func(int) error {
				page, err := c.api.Pull(ctx, host, client.PageQuery{Limit: b.page, MaxBytes: 8 << 20, Epoch: c.epoch})
				if err != nil {
					return err
				}
				acked, err := c.api.Ack(ctx, host, c.epoch, page.LastSeq)
				pulled += min(int64(len(page.Items)), acked.Deleted)
				return err
			})
			s.stored = pulled
			return s, err
		}})
	}
	return b.compareEntries(ctx, fmt.Sprintf("pull and ack, %d per page", b.page), entries)
}

func (b *bench) pollLatency(ctx context.Context) error {
	p, _, err := b.startRelay(ctx, "relay", b.binary)
	if err != nil {
		return err
	}
	delivery := func(l load.Latency) load.Quantiles { return l.Delivery }
	b.report.addNote("The long poll row shows the time from the response to a push until the waiting host has the item.")
	return b.compareEntries(ctx, "long poll, 100 items/s offered", []entry{b.commandEntry(p.name, p, b.binary, delivery, "--senders 1 --targets 1 --rate 100")})
}

// idlePolls measures the relay while it holds many long polls and receives nothing.
func (b *bench) idlePolls(ctx context.Context, p *process, c *relayClient) error {
	const perHost = 4 // the relay's default limit
	hosts, err := load.NewHosts("waiting-", b.polls/perHost)
	if err != nil {
		return err
	}
	if err := c.enrolHosts(ctx, hosts); err != nil {
		return err
	}
	without, _, err := memoryOf(p.pid())
	if err != nil {
		return err
	}
	ramp := min(3*time.Second, b.idle)
	if b.replicas { // each poll starts with round trips to the database
		ramp = min(9*time.Second, b.idle)
	}
	// A poll must end when, and only when, its host receives an item.
	polls, ctx := errgroup.WithContext(ctx)
	for i := range b.polls {
		polls.Go(func() error {
			const wait = 25 * time.Second
			// Connect gradually, so that memory use reflects idle polls and not a burst.
			if err := backoff.Sleep(ctx, ramp*time.Duration(i)/time.Duration(b.polls)); err != nil {
				return err
			}
			for {
				began := time.Now()
				page, err := c.api.Pull(ctx, caller(hosts[i/perHost]), client.PageQuery{Limit: 1, Epoch: c.epoch, Wait: wait})
				switch {
				case err != nil || len(page.Items) > 0:
					return err
				case time.Since(began) < wait/2:
					return errors.New("a long poll did not wait")
				}
			}
		})
	}
	polls.Go(func() error {
		if err := b.watchIdle(ctx, p, ramp*4/3); err != nil {
			return err
		}
		b.report.Idle.WithoutMiB = without >> 20
		for _, h := range hosts {
			if err := c.pushTo(ctx, 0, h, 1); err != nil {
				return err
			}
		}
		return nil
	})
	return polls.Wait()
}

func (b *bench) watchIdle(ctx context.Context, p *process, settle time.Duration) error {
	if err := backoff.Sleep(ctx, settle); err != nil {
		return err
	}
	before, err := cpuOf(p.pid())
	if err = errors.Join(err, backoff.Sleep(ctx, b.idle)); err != nil {
		return err
	}
	after, cpuErr := cpuOf(p.pid())
	memory, _, err := memoryOf(p.pid())
	b.report.Idle = &Idle{Polls: b.polls, Seconds: b.idle.Seconds(), CPUPercent: 100 * (after - before).Seconds() / b.idle.Seconds(), MiB: memory >> 20}
	return errors.Join(cpuErr, err)
}

// takeProfile pushes to a relay that runs under the CPU profiler.
func (b *bench) takeProfile(ctx context.Context) error {
	p, err := b.startChild(ctx, profiledName, b.newDir())
	if err != nil {
		return err
	}
	c, err := b.connectRelay(ctx, p)
	if err != nil {
		return err
	}
	c.keep = true // keep acks out of the profile
	return b.comparePushes(ctx, fmt.Sprintf("push, %d per request", b.profileBatch), b.senders, b.profileBatch)
}
