package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui"
)

// onceWidth is the width in columns of the --once output.
const onceWidth = 120

// tuiOptions holds the flags of the TUI.
type tuiOptions struct {
	readOnly, once bool
	refresh        time.Duration
}

// forService returns the options for a TUI that uses svc.
func (o tuiOptions) forService(e cmdutil.Streams, svc admin.API) tui.Options {
	if o.readOnly {
		svc = admin.ReadOnly(svc)
	}
	return tui.Options{Service: svc, Actor: "tui:" + strings.TrimPrefix(cmdutil.Actor(), "cli:"), ReadOnly: o.readOnly, Refresh: o.refresh,
		Gone: func(err error) bool { return errors.Is(err, api.ErrNotRunning) }, Unsent: api.Unsent, Traffic: api.Traffic, Suggest: e.Target.ApplyContext}
}

// printSnapshot prints every screen once.
func (o tuiOptions) printSnapshot(ctx context.Context, e cmdutil.Streams, target *connect.Target) error {
	where, err := target.Location()
	if err != nil {
		return err
	}
	return target.With(ctx, e, func(svc admin.API) error {
		t := o.forService(e, svc)
		t.Where, t.Context = where, target.Context()
		_, t.ASCII = tui.Terminal(os.Getenv)
		text, err := tui.Once(ctx, t, onceWidth)
		if err != nil {
			return classify.Admin(err)
		}
		_, err = io.WriteString(e.Out, text)
		return err
	})
}

func (o tuiOptions) runTUI(ctx context.Context, e cmdutil.Streams, target *connect.Target) error {
	if why := terminalProblem(e); why != "" {
		return errkind.Usage(fmt.Errorf("cannot open the TUI because %s: run agentmbx relay admin overview for a summary, or agentmbx relay admin --once to print every screen as text", why))
	}
	return target.Session(ctx, e, func(d connect.Relay) error {
		t := o.forService(e, d.Service)
		t.Where, t.StoreDir, t.In, t.Out = d.Where, d.StoreDir, cmdutil.RawInput(e.In), e.Out
		contexts, closeContexts := tuiContexts()
		t.Context, t.Contexts = target.Context(), contexts
		t.StartCommand = startCommand
		t.Colour, t.ASCII = tui.Terminal(os.Getenv)
		return errors.Join(tui.Run(ctx, t), closeContexts())
	})
}

// startCommand returns the command that starts the relay in dir, or sets one up.
func startCommand(dir string) string {
	s := config.Settings{StoreDir: dir}
	if exists, err := sqlite.Exists(dir); err == nil && !exists {
		return s.CreateCommand()
	}
	return s.StartCommand()
}

// tuiContexts returns the relays that :ctx lists. An invalid contexts file does not concern a
// TUI that was started with --store-dir or --url, so its error becomes a row.
// closeAll ends the connections that the TUI has made to them.
func tuiContexts() (list []tui.Context, closeAll func() error) {
	var tunnels []*api.Client
	closeAll = func() (err error) {
		for _, c := range tunnels {
			err = errors.Join(err, c.Close())
		}
		return err
	}
	all, err := config.ReadContexts()
	if err != nil {
		return []tui.Context{{Name: "contexts.yaml", Connect: func() (admin.API, error) { return nil, err }}}, closeAll
	}
	for _, c := range all.List {
		newClient := func() (admin.API, error) { return connect.NewClient(c) }
		if c.SSH != "" { // it has no file to read, and connects at its first call
			tunnel := connect.NewTunnel(c.Server())
			tunnels = append(tunnels, tunnel)
			newClient = func() (admin.API, error) { return tunnel, nil }
		}
		list = append(list, tui.Context{Name: c.Name, Where: c.Location(), StoreDir: c.StoreDir, Connect: newClient})
	}
	return list, closeAll
}

// terminalProblem returns why the TUI cannot use the terminal, or "" if it can.
func terminalProblem(e cmdutil.Streams) string {
	switch {
	case os.Getenv("TERM") == "dumb":
		return "TERM is dumb"
	case !tui.IsTerminal(cmdutil.RawInput(e.In)):
		return "stdin is not a terminal"
	case !tui.IsTerminal(e.Out):
		return "stdout is not a terminal"
	}
	return ""
}
