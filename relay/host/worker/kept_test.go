package worker

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// keepOpen gives the worker a host of its own, as the command does, and counts how often that is opened.
func (r *rig) keepOpen() (opens *atomic.Int64) {
	opens = new(atomic.Int64)
	keeper := &host.Keeper{Open: func(ctx context.Context) (*host.Host, error) {
		opens.Add(1)
		return host.Open(ctx, host.Options{Home: r.Home, Now: r.clock.Now})
	}}
	r.t.Cleanup(func() { testkit.NoError(r.t, keeper.Close()) })
	r.Open = func(ctx context.Context, fn func(host.Agent) error) error {
		return host.Classify(keeper.Use(ctx, func(h *host.Host) error { return fn(h.Agent(r.Mailbox)) }))
	}
	return opens
}

func TestTasksShareOneOpenHost(t *testing.T) {
	t.Parallel()
	r := newRig(t, "cat")
	r.Jobs = 3
	r.Lease = 4 * time.Millisecond // so that tasks often end during a check of their lease
	opens := r.keepOpen()
	r.start()
	for range 3 {
		first, second := r.send(host.Draft{Body: "1"}), r.send(host.Draft{Body: "2"})
		testkit.Equal(t, "replies", r.replyTo(first).Body+r.replyTo(second).Body, "12")
	}
	testkit.Equal(t, "opens", opens.Load(), 1)
}

func TestReplyIsNotStoredInAHomeThatWasMovedDuringTheTask(t *testing.T) {
	t.Parallel()
	r := newRig(t, `echo running >&2; until [ -e go ]; do sleep 0.02; done; echo done`)
	r.keepOpen()
	id := r.send(host.Draft{})
	done := make(chan error, 1)
	go func() { done <- r.Run(t.Context()) }()
	r.awaitLog("running", 1)
	moved := r.Home + ".moved"
	testkit.NoError(t, os.Rename(r.Home, moved), os.WriteFile(filepath.Join(r.Dir, "go"), nil, 0o600))
	testkit.ErrorIs(t, "Run", testkit.Receive(t, "the worker's end", done), host.ErrNoHome)
	testkit.NoError(t, os.RemoveAll(r.Home), os.Rename(moved, r.Home))
	testkit.Equal(t, "the task's state", r.state(id).State, host.StateRead)
}
