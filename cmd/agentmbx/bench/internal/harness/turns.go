package harness

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// Agents are the names of the two sides of a conversation.
var Agents = [2]string{"left", "right"}

// TurnTimeout is how long an agent waits for a message. It outlasts the window of a rate limit.
const TurnTimeout = 3 * time.Minute

// A Messenger passes messages between the [Agents] with a command-line tool.
type Messenger interface {
	// Send sends text. It runs concurrently with the recipient's Wait.
	Send(ctx context.Context, from, to, text string) error
	// Wait waits for the agent's next message and returns the tool's output.
	Wait(ctx context.Context, agent string) ([]byte, error)
	// Ack acknowledges the message in the output of Wait.
	Ack(ctx context.Context, agent string, output []byte) error
}

// Turns is the time from starting a send to the return of the recipient's waiting command.
type Turns struct {
	Load     string  `json:"load"`
	System   string  `json:"system"`
	Count    int     `json:"count"`
	P50      float64 `json:"p50_ms"`
	P95      float64 `json:"p95_ms"`
	Max      float64 `json:"max_ms"`
	Mean     float64 `json:"mean_ms"`
	P50Ratio float64 `json:"p50_ratio,omitempty"` // divided by the peer's figure under the same load
	P95Ratio float64 `json:"p95_ratio,omitempty"`
}

// hostRows are the rows of -hosts. Each has a new relay, whose rate limit is unused.
var hostRows = []row{
	{"turn", func(b *bench, ctx context.Context) error {
		return b.measureTurns(ctx, turnPlan{load: "relay", rounds: b.rounds, turns: b.roundTurns, pause: b.pause})
	}},
	{"short", func(b *bench, ctx context.Context) error {
		return b.measureTurns(ctx, turnPlan{load: "relay, no pauses, short", rounds: 1, turns: b.shortTurns})
	}},
	{"long", func(b *bench, ctx context.Context) error {
		return b.measureTurns(ctx, turnPlan{load: "relay, no pauses, long", rounds: 1, turns: b.longTurns})
	}},
	{"lan", func(b *bench, ctx context.Context) error {
		return b.measureTurns(ctx, turnPlan{load: "LAN", lan: true, rounds: b.rounds, turns: b.roundTurns, pause: b.pause})
	}},
	{"work", (*bench).measureWork},
	{"idle", (*bench).measureWakeUps},
}

type turnPlan struct {
	load          string
	lan           bool // without a relay
	rounds, turns int
	pause         time.Duration // how long the recipient waits before the send starts
}

// conversation is a series of turns through one system.
type conversation struct {
	Messenger
	system string
	sent   int
	times  load.Histogram
	total  time.Duration
}

// takeTurn sends one message, in the opposite direction to the previous one.
func (c *conversation) takeTurn(ctx context.Context, pause time.Duration) (time.Duration, error) {
	from, to := Agents[c.sent%2], Agents[(c.sent+1)%2]
	c.sent++
	text := fmt.Sprintf("turn %06d", c.sent)

	var began, arrived time.Time
	var output []byte
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		output, err = c.Wait(groupCtx, to)
		arrived = time.Now()
		return err
	})
	group.Go(func() error {
		if err := backoff.Sleep(groupCtx, pause); err != nil {
			return err
		}
		began = time.Now()
		return c.Send(groupCtx, from, to, text)
	})
	if err := group.Wait(); err != nil {
		return 0, err
	}
	if !bytes.Contains(output, []byte(text)) {
		return 0, fmt.Errorf("%s expected %q and received %q", to, text, output)
	}
	return arrived.Sub(began), c.Ack(ctx, to, output)
}

// warmUp takes an unmeasured turn in each direction, which opens the connections.
func (c *conversation) warmUp(ctx context.Context) error {
	for range Agents {
		if _, err := c.takeTurn(ctx, 0); err != nil {
			return err
		}
	}
	return nil
}

func (c *conversation) measureRound(ctx context.Context, plan turnPlan) error {
	if c.sent == 0 {
		if err := c.warmUp(ctx); err != nil {
			return err
		}
	}
	for range plan.turns {
		took, err := c.takeTurn(ctx, plan.pause)
		if err != nil {
			return err
		}
		c.times.Add(took)
		c.total += took
	}
	return nil
}

func (c *conversation) quantile(q float64) float64 { return millis(c.times.Quantile(q)) }

// startPeerConversation starts the first peer that has a command-line tool. It returns nil
// without -peer-cli.
func (b *bench) startPeerConversation(ctx context.Context) (*conversation, error) {
	if b.peerCLI == "" {
		return nil, nil
	}
	for _, peer := range b.peers {
		if peer.Converse == nil {
			continue
		}
		p, err := b.startChild(ctx, peer.Name, b.newDir())
		if err != nil {
			return nil, err
		}
		b.report.addNote(peer.Note)
		m, err := peer.Converse(ctx, p.url, Tool{program: b.peerCLI, home: p.dir})
		return &conversation{Messenger: m, system: filepath.Base(b.peerCLI)}, err
	}
	return nil, fmt.Errorf("this program has no server for -peer-cli %s: run make bench-turn", b.peerCLI)
}

func (b *bench) measureTurns(ctx context.Context, plan turnPlan) error {
	peer, err := b.startPeerConversation(ctx)
	if err != nil {
		return err
	}
	pairs, err := b.startHostPairs(ctx, plan.lan)
	if err != nil {
		return err
	}
	var all []*conversation
	for _, pair := range pairs {
		all = append(all, &conversation{Messenger: pair, system: pair.name()})
	}
	if peer != nil {
		all = append(all, peer)
	}
	for round := range plan.rounds {
		for _, c := range all {
			if err := c.measureRound(ctx, plan); err != nil {
				return fmt.Errorf("%s: %w", c.system, err)
			}
			fmt.Fprintf(b.progress, "%s, round %d, %s: median so far %.1f ms\n", plan.load, round+1, c.system, c.quantile(0.5))
		}
	}
	count := plan.rounds * plan.turns
	for _, c := range all {
		t := Turns{
			Load: plan.load, System: c.system, Count: count,
			P50: c.quantile(0.5), P95: c.quantile(0.95), Max: c.quantile(1), Mean: millis(c.total) / float64(count),
		}
		if peer != nil {
			t.P50Ratio, t.P95Ratio = t.P50/peer.quantile(0.5), t.P95/peer.quantile(0.95)
		}
		b.report.Turns = append(b.report.Turns, t)
	}
	return nil
}

func (r *Report) writeTurns(b *strings.Builder) {
	b.WriteString("A turn lasts from starting a send to the return of the recipient's waiting command, over loopback and with default limits.\n\n")
	b.WriteString("| Load | System | Turns | Median ms | p95 ms | Max ms | Mean ms | Median ratio | p95 ratio |\n")
	b.WriteString("|---|---|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, t := range r.Turns {
		ratios := " | "
		if t.P50Ratio > 0 {
			ratios = fmt.Sprintf("%.2f | %.2f", t.P50Ratio, t.P95Ratio)
		}
		fmt.Fprintf(b, "| %s | %s | %d | %.1f | %.1f | %.1f | %.1f | %s |\n", t.Load, t.System, t.Count, t.P50, t.P95, t.Max, t.Mean, ratios)
	}
}
