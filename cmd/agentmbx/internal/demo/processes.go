package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// demoMailbox receives all of the demo's mail.
const demoMailbox = "owner"

// demoHost is one of the two hosts. Like any agentmbx command, the demo opens the host's
// folder while its daemon runs.
type demoHost struct {
	name string
	dir  string
	host *host.Host
	proc *child // the daemon; nil when none runs
}

func (d *demo) newHost(ctx context.Context, name string) (_ *demoHost, err error) {
	h := &demoHost{name: name, dir: filepath.Join(d.dir, name)}
	o := host.Options{Home: h.dir, Version: cmdutil.Version}
	if err := host.Init(ctx, o, name); err != nil {
		return nil, err
	}
	h.host, err = host.Open(ctx, o)
	return h, err
}

// startDaemon starts the host's daemon without LAN delivery.
func (d *demo) startDaemon(ctx context.Context, s *demoHost) (err error) {
	s.proc, _, err = d.startChild(ctx, s.name, "ready:", "daemon", "--home", s.dir, "--no-lan")
	return err
}

func (h *demoHost) stop() error {
	p := h.proc
	h.proc = nil
	return p.stop()
}

func (h *demoHost) kill() {
	h.proc.kill()
	h.proc = nil
}

func (h *demoHost) close() error {
	h.kill()
	if h.host == nil {
		return nil
	}
	return h.host.Close()
}

// sendMessage sends a message to the other host's owner. When it returns, the message is on
// the sender's disk and in d.sent.
func (d *demo) sendMessage(ctx context.Context, from, to *demoHost, subject string) (id string, err error) {
	m, err := from.host.Send(ctx, host.Draft{To: []string{demoMailbox + "@" + to.name}, Subject: subject, Body: "This is " + subject + ".\n"})
	if err != nil {
		return "", err
	}
	d.sent = append(d.sent, testMessage{id: m.ID, subject: subject, from: from.name, to: to.name})
	return m.ID, nil
}

// demoRelay is the demo's relay, whose store outlives its processes.
type demoRelay struct {
	dir    string
	port   int
	url    string
	key    string // fingerprint
	backup string // path of the backup file
	proc   *child // nil when none runs
}

// startupPattern reads the address and the key from the start-up lines of "relay serve".
var startupPattern = lazyregexp.New(`listening on (http://\S+)(?s:.*)relay key +(\S+)`)

// startRelayProcess starts the relay, each time on the same store and port.
func (d *demo) startRelayProcess(ctx context.Context) error {
	r := d.relay
	p, text, err := d.startChild(ctx, "relay", "relay key",
		"relay", "serve", "--store-dir", r.dir, "--bind", "127.0.0.1", "--port", strconv.Itoa(r.port))
	if err != nil {
		return err
	}
	r.proc = p
	m := startupPattern().FindStringSubmatch(text)
	if m == nil {
		return errors.New("the relay did not print its address")
	}
	if r.key != "" && m[2] != r.key {
		return fmt.Errorf("the relay restarted with key %s, expected %s", m[2], r.key)
	}
	r.url, r.key = m[1], m[2]
	return nil
}

func (r *demoRelay) kill() {
	r.proc.kill()
	r.proc = nil
}
