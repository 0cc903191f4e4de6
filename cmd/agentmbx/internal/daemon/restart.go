package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/backoff"
)

const (
	// restartDelay is the wait before a relay restarts itself, like the unit's RestartSec.
	restartDelay = 5 * time.Second
	// alertRepeat is how often a relay that keeps restarting repeats an alert.
	alertRepeat = time.Hour
	// envRuntimeDir names folders that outlast a restart, as systemd's RuntimeDirectory does.
	envRuntimeDir = "RUNTIME_DIRECTORY"
)

// restartProcess replaces this process with a new relay after a failure, because a platform
// gives up after a few exits. Nothing of the failed relay remains in memory, as a failed sync
// requires. It returns only if ctx ends or the program cannot be executed.
func restartProcess(ctx context.Context, e cmdutil.Streams, reader *config.Reader, environment []string, failure error) error {
	s, _ := reader.ReadAll() // only for the log's format; the next process reports any error
	output := newProcessLog(e, s)
	output.Error("the relay has failed and will restart", "err", cmdutil.OneLine(failure), "in", restartDelay.String())
	environment, err := withRuntimeDir(environment)
	if err != nil {
		output.Warn("alerts may repeat at every restart", "err", err)
	}
	output.writer.Flush()
	if backoff.Sleep(ctx, restartDelay) != nil {
		return failure
	}
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, environment)
	}
	return errors.Join(failure, fmt.Errorf("restart: %w", err))
}

// withRuntimeDir adds a temporary folder for alert markers, unless environment names one.
func withRuntimeDir(environment []string) ([]string, error) {
	if _, isSet := os.LookupEnv(envRuntimeDir); isSet {
		return environment, nil
	}
	dir, err := os.MkdirTemp("", "agentmbx-restart-")
	if err != nil {
		return environment, err
	}
	return append(environment, envRuntimeDir+"="+dir), nil
}

// alertMarker is a file whose time says when an alert was last sent without the store. It
// keeps a relay that restarts again and again from sending the alert each time.
type alertMarker struct {
	path string // "" if there is no runtime folder
	log  *slog.Logger
}

func newAlertMarker(name string, log *slog.Logger) alertMarker {
	dir, _, _ := strings.Cut(os.Getenv(envRuntimeDir), ":")
	if dir == "" {
		return alertMarker{}
	}
	return alertMarker{filepath.Join(dir, "agentmbx-alert-"+name), log}
}

// due reports whether the alert should be sent. It should if the marker cannot be read.
func (m alertMarker) due() bool {
	info, err := os.Stat(m.path)
	return err != nil || time.Since(info.ModTime()).Abs() >= alertRepeat
}

func (m alertMarker) recordSent() {
	if m.path == "" {
		return
	}
	now := time.Now()
	if err := errors.Join(os.WriteFile(m.path, nil, 0o600), os.Chtimes(m.path, now, now)); err != nil {
		m.log.Warn("an alert may repeat after a restart", "err", err)
	}
}

// reset makes the alert due again.
func (m alertMarker) reset() {
	if err := os.Remove(m.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.log.Warn("the next alert of this kind may be late", "err", err)
	}
}
