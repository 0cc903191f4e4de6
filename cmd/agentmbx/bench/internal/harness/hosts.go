package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// A Tool is a command-line program. It runs without the user's settings.
type Tool struct{ program, home string }

// Run runs the tool and returns its standard output.
func (t Tool) Run(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, t.program, args...)
	cmd.Env = []string{"HOME=" + t.home, "PATH=" + os.Getenv("PATH")}
	return outputOf(cmd)
}

// hostPair is a [Messenger] made of two paired hosts and their daemons.
type hostPair struct {
	binary  string
	daemons map[string]*process // by agent
}

func (h hostPair) name() string { return filepath.Base(h.binary) }

func (h hostPair) runIn(ctx context.Context, home string, args ...string) ([]byte, error) {
	return Tool{program: h.binary, home: home}.Run(ctx, append(args, "--home", home)...)
}

func (h hostPair) Send(ctx context.Context, from, to, text string) error {
	_, err := h.runIn(ctx, h.daemons[from].dir, "send", "owner@"+to, "--subject", text, "--body", text)
	return err
}

func (h hostPair) Wait(ctx context.Context, agent string) ([]byte, error) {
	return h.runIn(ctx, h.daemons[agent].dir, "inbox", "--wait", "--timeout", TurnTimeout.String(), "--json")
}

func (h hostPair) Ack(ctx context.Context, agent string, output []byte) error {
	var inbox struct{ Messages []struct{ ID string } }
	if err := json.Unmarshal(output, &inbox); err != nil {
		return fmt.Errorf("parse the inbox of %s: %w", agent, err)
	}
	if len(inbox.Messages) != 1 {
		return fmt.Errorf("%s expected one message and received %d", agent, len(inbox.Messages))
	}
	_, err := h.runIn(ctx, h.daemons[agent].dir, "ack", inbox.Messages[0].ID)
	return err
}

// startHostPairs starts a pair of hosts for the binary, and one for the earlier binary if
// there is one. Unless lan is set, each pair has a relay with default limits.
func (b *bench) startHostPairs(ctx context.Context, lan bool) (pairs []hostPair, err error) {
	for _, binary := range b.binaries() {
		var relayURL string
		if !lan {
			relay, err := b.serveRelay(ctx, "relay", binary, nil)
			if err != nil {
				return nil, err
			}
			relayURL = relay.url
		}
		h := hostPair{binary: binary, daemons: map[string]*process{}}
		for _, agent := range Agents {
			if h.daemons[agent], err = b.startHost(ctx, h, agent, relayURL); err != nil {
				return nil, err
			}
		}
		if err := h.pairHosts(ctx, lan); err != nil {
			return nil, err
		}
		pairs = append(pairs, h)
	}
	return pairs, nil
}

// startHost creates a host and runs its daemon, which uses the LAN only if relayURL is empty.
func (b *bench) startHost(ctx context.Context, h hostPair, name, relayURL string) (*process, error) {
	home := b.newDir()
	if _, err := h.runIn(ctx, home, "init", "--name", name); err != nil {
		return nil, err
	}
	args := []string{"daemon", "--lan-bind", "127.0.0.1", "--lan-port", "0"}
	if relayURL != "" {
		if _, err := h.runIn(ctx, home, "relay", "set", relayURL); err != nil {
			return nil, err
		}
		args = []string{"daemon", "--no-lan"}
	}
	env := []string{"MBX_RELAY_URL=", "MBX_LOG_FORMAT=text"} // override the user's settings
	return b.startProcess(ctx, "daemon of "+name, home, env, h.binary, append(args, "--home", home)...)
}

func (h hostPair) pairHosts(ctx context.Context, lan bool) error {
	inviter, joiner := h.daemons[Agents[0]], h.daemons[Agents[1]]
	route, join := "--relay", []string{"join"}
	if lan {
		route, join = "--lan", []string{"join", inviter.url}
	}
	out, err := h.runIn(ctx, inviter.dir, "pair", route, "--json")
	if err != nil {
		return err
	}
	var offer struct{ Token string }
	if err := json.Unmarshal(out, &offer); err != nil {
		return fmt.Errorf("parse the output of pair: %w", err)
	}
	_, err = h.runIn(ctx, joiner.dir, append(join, offer.Token)...)
	return err
}

// WakeUps counts the context switches of an idle daemon that has a relay and one peer.
type WakeUps struct {
	System  string  `json:"system"`
	Count   int64   `json:"count"`
	Seconds float64 `json:"seconds"`
}

func (b *bench) measureWakeUps(ctx context.Context) error {
	if runtime.GOOS != "linux" {
		b.report.addNote("Wake-ups are counted only on Linux.")
		return nil
	}
	pairs, err := b.startHostPairs(ctx, false)
	if err != nil {
		return err
	}
	for _, pair := range pairs {
		c := conversation{Messenger: pair}
		if err := c.warmUp(ctx); err != nil {
			return err
		}
	}
	if err := backoff.Sleep(ctx, b.settle); err != nil {
		return err
	}
	before := make([]int64, len(pairs))
	for i, pair := range pairs {
		if before[i], err = contextSwitchesOf(pair.daemons[Agents[0]].pid()); err != nil {
			return err
		}
	}
	if err := backoff.Sleep(ctx, b.idle); err != nil {
		return err
	}
	for i, pair := range pairs {
		after, err := contextSwitchesOf(pair.daemons[Agents[0]].pid())
		if err != nil {
			return err
		}
		b.report.WakeUps = append(b.report.WakeUps, WakeUps{System: pair.name(), Count: after - before[i], Seconds: b.idle.Seconds()})
	}
	return nil
}
