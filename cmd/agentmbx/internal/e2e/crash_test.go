package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// mail is an item of the crash test, with what the relay has reported about it.
type mail struct {
	item   pushItem
	target *bareHost
	round  int   // the round in which it was pushed
	seq    int64 // from the accept; 0 if there was no response
	pulled int64 // the seq under which it was pulled, or 0
}

// TestCrashDuringPushes kills the relay while eight hosts push to four others, which pull
// and ack. After each restart, every accepted or retried item must exist exactly once,
// sequence numbers must only grow, and the epoch must be unchanged.
//
//test:smoke crash
func TestCrashDuringPushes(t *testing.T) {
	rounds := envInt(t, "MBX_TORTURE_ROUNDS", 3)
	seed := uint64(envInt(t, "MBX_TORTURE_SEED", int(time.Now().UnixNano()&0x7fffffff)))
	t.Logf("MBX_TORTURE_SEED=%d MBX_TORTURE_ROUNDS=%d", seed, rounds)
	rnd := rand.New(rand.NewPCG(seed, 1))

	dir := t.TempDir()
	p := serve(t, dir)
	epoch, key := p.epoch, relayKey(t, p.url)
	c := &crashTest{t: t, key: key, byID: map[string]*mail{}, acked: map[*bareHost]int64{}}
	for i := range 8 {
		c.senders = append(c.senders, newClient(fmt.Sprintf("sender%d", i)))
		c.senders[i].enrol(t, p.url)
	}
	for i := range 4 {
		c.targets = append(c.targets, newClient(fmt.Sprintf("target%d", i)))
		c.targets[i].enrol(t, p.url)
	}
	highest := map[*bareHost]int64{}
	for round := range rounds {
		c.round = round
		c.generateLoad(p, 50+rnd.IntN(250), rnd)
		p = serve(t, dir)
		if p.epoch != epoch {
			t.Fatalf("round %d: got epoch %s; want %s as before the crash", round, p.epoch, epoch)
		}
		c.retryOpenPushes(p)
		c.drain(p)
		for _, m := range c.byID {
			if m.seq <= highest[m.target] && m.round == round {
				t.Errorf("round %d: %s has seq %d, not above the %d of an earlier round", round, m.item.ID, m.seq, highest[m.target])
			}
		}
		for _, m := range c.byID {
			highest[m.target] = max(highest[m.target], m.seq)
		}
		c.wantEachItemOnce(round)
	}
}

func envInt(t *testing.T, name string, def int) int {
	t.Helper()
	if v := os.Getenv(name); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n
	}
	return def
}

type crashTest struct {
	t                *testing.T
	key              wire.PublicKey
	senders, targets []*bareHost
	round            int
	mu               sync.Mutex
	byID             map[string]*mail
	open             []openMail          // pushes that got no response
	acked            map[*bareHost]int64 // the highest ack that the relay confirmed
}

type openMail struct {
	from *bareHost
	m    *mail
}

// generateLoad runs all hosts and kills the relay once it has accepted the given number of items.
func (c *crashTest) generateLoad(p *process, accepts int, rnd *rand.Rand) {
	var accepted atomic.Int64
	var once sync.Once
	var wg sync.WaitGroup
	for _, s := range c.senders {
		r := rand.New(rand.NewPCG(rnd.Uint64(), 2))
		wg.Go(func() {
			for c.pushSome(p, s, r, &accepted) {
				if accepted.Load() >= int64(accepts) {
					once.Do(func() { _ = p.Cmd.Process.Kill() })
				}
			}
		})
	}
	for _, target := range c.targets {
		wg.Go(func() {
			for c.pullSome(p, target) == nil {
			}
		})
	}
	wg.Wait()
	p.Kill()
}

// pushSome pushes a batch of new items and records the results. It returns false once the
// relay is down.
func (c *crashTest) pushSome(p *process, s *bareHost, r *rand.Rand, accepted *atomic.Int64) bool {
	var items []pushItem
	var mails []*mail
	for range 1 + r.IntN(5) {
		target := c.targets[r.IntN(len(c.targets))]
		m := &mail{item: s.item(target), target: target, round: c.round}
		items, mails = append(items, m.item), append(mails, m)
	}
	c.mu.Lock()
	for _, m := range mails {
		c.byID[m.item.ID] = m
	}
	c.mu.Unlock()
	results, err := s.push(p.url, c.key, items...)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		for _, m := range mails {
			c.open = append(c.open, openMail{s, m})
		}
		return false
	}
	for i, res := range results {
		if res.Status != "accepted" {
			c.t.Errorf("%s: got status %s; want accepted", res.ItemID, res.Status)
			continue
		}
		mails[i].seq = res.Targets[0].Seq
	}
	accepted.Add(int64(len(results)))
	return true
}

// pullSome pulls the items after the target's last ack, then acks them.
func (c *crashTest) pullSome(p *process, target *bareHost) error {
	c.mu.Lock()
	after := c.acked[target]
	c.mu.Unlock()
	pg, code, err := target.pull(p.url, after, "&limit=50")
	if err != nil || code != 200 {
		return fmt.Errorf("pull: status %d: %w", code, err)
	}
	c.recordPull(target, pg, after)
	if len(pg.Items) == 0 {
		return nil
	}
	if err := target.ack(p.url, pg.Epoch, pg.LastSeq); err != nil {
		return err
	}
	c.mu.Lock()
	c.acked[target] = pg.LastSeq
	c.mu.Unlock()
	return nil
}

// recordPull records a pulled page. It checks that items arrive in order, keep their seq
// and do not reappear after an ack.
func (c *crashTest) recordPull(target *bareHost, pg page, after int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := after
	for _, it := range pg.Items {
		m := c.byID[it.ID]
		switch {
		case m == nil:
			c.t.Errorf("pulled %s, which nobody pushed", it.ID)
			continue
		case it.Seq <= last:
			c.t.Errorf("pulled seq %d after %d", it.Seq, last)
		case m.pulled != 0 && m.pulled != it.Seq:
			c.t.Errorf("pulled %s under seq %d and %d: it is there twice", it.ID, m.pulled, it.Seq)
		case m.target != target || it.Wire != m.item.Targets[0].Wire:
			c.t.Errorf("pulled %s: not for this target, or not the bytes pushed", it.ID)
		}
		m.pulled, last = it.Seq, it.Seq
	}
}

// retryOpenPushes repeats, byte for byte, the pushes that got no response before the crash.
func (c *crashTest) retryOpenPushes(p *process) {
	for _, o := range c.open {
		results, err := o.from.push(p.url, c.key, o.m.item)
		if err != nil {
			c.t.Fatalf("retry: %v", err)
		}
		if s := results[0].Status; s != "accepted" && s != "duplicate" {
			c.t.Errorf("retry of %s: got %s; want accepted or duplicate", o.m.item.ID, s)
			continue
		}
		o.m.seq = results[0].Targets[0].Seq
	}
	c.open = nil
}

// drain pulls and acks until every queue is empty.
func (c *crashTest) drain(p *process) {
	for _, target := range c.targets {
		for {
			pg, code, err := target.pull(p.url, c.acked[target], "")
			if err != nil || code != 200 {
				c.t.Fatalf("pull: status %d: %v", code, err)
			}
			c.recordPull(target, pg, c.acked[target])
			if len(pg.Items) == 0 {
				break
			}
			if err := target.ack(p.url, pg.Epoch, pg.LastSeq); err != nil {
				c.t.Fatal(err)
			}
			c.acked[target] = pg.LastSeq
		}
	}
}

func (c *crashTest) wantEachItemOnce(round int) {
	var lost []string
	for id, m := range c.byID {
		if m.pulled == 0 {
			lost = append(lost, id)
		} else if m.pulled != m.seq {
			c.t.Errorf("round %d: %s was accepted under seq %d and pulled under %d", round, id, m.seq, m.pulled)
		}
	}
	if len(lost) > 0 {
		c.t.Errorf("round %d: %d of %d items are lost: %s", round, len(lost), len(c.byID), strings.Join(lost[:min(5, len(lost))], " "))
	}
	c.t.Logf("round %d: %d items so far, each once", round, len(c.byID))
}
