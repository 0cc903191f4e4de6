package main

import (
	"context"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/harness"
)

// messenger uses the NATS CLI. Each agent has a subject, a stream and a consumer with its name.
type messenger struct {
	url string
	cli harness.Tool
}

func converse(ctx context.Context, url string, cli harness.Tool) (harness.Messenger, error) {
	for _, agent := range harness.Agents {
		if _, err := cli.Run(ctx, "-s", url, "stream", "add", agent, "--subjects", agent, "--storage", "file", "--defaults"); err != nil {
			return nil, err
		}
		if _, err := cli.Run(ctx, "-s", url, "consumer", "add", agent, agent, "--pull", "--defaults"); err != nil {
			return nil, err
		}
	}
	return messenger{url: url, cli: cli}, nil
}

func (m messenger) Send(ctx context.Context, _, to, text string) error {
	_, err := m.cli.Run(ctx, "-s", m.url, "publish", "--jetstream", to, text)
	return err
}

func (m messenger) Wait(ctx context.Context, agent string) ([]byte, error) {
	return m.cli.Run(ctx, "-s", m.url, "consumer", "next", agent, agent, "--raw", "--timeout", harness.TurnTimeout.String())
}

// Ack does nothing, because "consumer next" acknowledges the message that it prints.
func (messenger) Ack(context.Context, string, []byte) error { return nil }
