// Package supportcmd implements "agentmbx relay support-bundle".
package supportcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	recentEntries = 500              // of the relay log and of the job runs
	partTimeout   = 10 * time.Second // so that a relay that hangs still yields the other parts
)

// New returns "relay support-bundle".
func New(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "support-bundle [FILE]",
		Short: "Collect what a bug report needs in one archive",
		Long: `Write the relay's version, masked settings, status, recent logs, job runs, metrics and
stacks to a new .tar.gz file, and list its contents. FILE may be a folder. The archive
has the last 500 log entries and job runs.

A part that cannot be read within 10 seconds is listed with the cause, and the command
still exits with 0. The relay's build, settings, process log and stacks require a running
relay and full access. They describe only the replica that responds.

The archive has no private key, token, subject or body. It does have host names, public
keys, addresses, paths and operators' reasons, so read it before you publish it.`,
		Example: `  agentmbx relay support-bundle --store-dir ./data
  agentmbx relay support-bundle report.tar.gz --context production`,
		Args: cmdutil.NArgs(0, 1, "a file for the archive"),
	}
	cmdutil.Takes(cmd, cmdutil.File)
	target, asJSON := connect.Bind(cmd), cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		now := time.Now().UTC()
		b := &bundle{File: "agentmbx-support-" + now.Format("20060102-150405") + ".tar.gz"}
		if len(args) > 0 {
			if st, err := os.Stat(args[0]); err == nil && st.IsDir() {
				b.File = filepath.Join(args[0], b.File)
			} else {
				b.File = args[0]
			}
		}
		if err := cmdutil.CheckOutputFile(b.File, "name a file for the archive"); err != nil {
			return err
		}
		if err := b.collect(cmd.Context(), e, target); err != nil {
			return classify.Admin(err)
		}
		archive, err := b.archive(now)
		if err == nil {
			err = safefile.Write(b.File, archive, false)
		}
		if errors.Is(err, fs.ErrExist) {
			return errkind.Refused(fmt.Errorf("%s exists: name a new file", b.File))
		} else if err != nil {
			return fmt.Errorf("write %s: %w", b.File, err)
		}
		return cmdutil.Textf(b, "%swrote %s\n", b.listing(), cmdutil.Printable(b.File)).Write(e, *asJSON)
	}
	return cmd
}

// collect reads every part that it can. It fails only if there is nothing to report on: a store
// that does not exist, or a remote relay that returns no part.
func (b *bundle) collect(ctx context.Context, e cmdutil.Streams, target *connect.Target) error {
	b.addJSON("client-version.json", "version and commit of this command", buildinfo.Read(), nil)
	running := false
	read := func(svc admin.API) error {
		running = connect.Running(svc)
		return b.collectFrom(ctx, e, svc)
	}
	// A running relay is used even if the settings file has become invalid.
	client, err := target.Client()
	if err == nil && !target.Remote() {
		client, err = api.Dial(ctx, client.Location())
	}
	if err == nil {
		err = read(client)
	} else if !target.Remote() {
		err = target.With(ctx, e, read)
	}
	if target.Remote() || ctx.Err() != nil || errkind.Of(err) == errkind.ErrNotFound {
		return errors.Join(err, ctx.Err())
	}
	if !running {
		if err != nil {
			b.add("store", "", nil, err)
		}
		s, err := target.Settings.Read()
		b.addJSON("shell-settings.json", "this shell's settings, with secrets masked", target.Settings.Describe(s), err)
	}
	return nil
}

// collectFrom reads the parts that svc provides. It stops early if a relay fails the first two requests.
func (b *bundle) collectFrom(ctx context.Context, e cmdutil.Streams, svc admin.API) error {
	show, finish := cmdutil.ProgressBar(e, "support bundle")
	defer finish()
	show("process", 0, 0)
	d, processErr := readPart(ctx, func(ctx context.Context) (admin.Diagnostics, error) {
		return svc.Diagnostics(ctx, admin.Action{Actor: cmdutil.Actor()})
	})
	if errors.Is(processErr, errkind.ErrRefused) {
		processErr = fmt.Errorf("this part requires full access (%w)", processErr)
	}
	b.addJSON("version.json", "version and commit of the relay", d.Version, processErr)
	b.addJSON("settings.json", "the relay's settings, with secrets masked", d.Settings, processErr)
	b.add("process.log", "the last lines that the process logged", []byte(d.Log), processErr)
	b.add("stacks.txt", "what each goroutine is doing", []byte(d.Stacks), processErr)

	show("status", 0, 0)
	status, err := readPart(ctx, svc.Status)
	b.addJSON("status.json", "health, conditions and counters", status, err)
	if err != nil && processErr != nil && connect.Running(svc) {
		return err
	}

	show("history", 0, 0)
	entries, err := readPart(ctx, func(ctx context.Context) ([]admin.LogEntry, error) {
		return svc.Log(ctx, admin.LogFilter{Limit: recentEntries})
	})
	b.addJSON("relay-log.json", "the newest entries of the relay log", entries, err)
	runs, err := readPart(ctx, func(ctx context.Context) ([]jobs.Run, error) {
		return svc.Runs(ctx, admin.RunFilter{Limit: recentEntries})
	})
	b.addJSON("job-runs.json", "the newest job runs", runs, err)

	show("metrics", 0, 0)
	var metrics []byte
	err = processErr
	if client, ok := svc.(*api.Client); ok {
		metrics, err = readPart(ctx, client.Metrics)
	}
	b.add("metrics.txt", "Prometheus metrics", metrics, err)
	return nil
}

func readPart[T any](ctx context.Context, read func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()
	value, err := read(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the relay did not respond within %s", partTimeout)
	}
	return value, err
}
