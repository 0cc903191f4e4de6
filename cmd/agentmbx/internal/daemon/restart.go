package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// restartDelay is the wait before a relay restarts itself, like the unit's RestartSec.
const restartDelay = 5 * time.Second

// restartProcess replaces this process with a new relay after a failure, because a platform
// gives up after a few exits. Nothing of the failed relay remains in memory, as a failed sync
// requires. It returns only if ctx ends or the program cannot be executed.
func restartProcess(ctx context.Context, e cmdutil.Streams, reader *config.Reader, environment []string, failure error) error {
	s, _ := reader.ReadAll() // only for the log's format; the next process reports any error
	output := newProcessLog(e, s)
	output.Error("the relay has failed and will restart", "err", display.OneLine(failure), "in", restartDelay.String())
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
