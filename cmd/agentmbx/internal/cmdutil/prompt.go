package cmdutil

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/fault"
	"github.com/agentmbx/agentmbx/relay/input"
)

// Prompt asks a question and returns the trimmed answer, which is not echoed if it is a
// secret. e.In must be [Interactive].
func Prompt(ctx context.Context, e Streams, question string, secret bool) (string, error) {
	fd := RawInput(e.In).(*os.File).Fd()
	state, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("read from the terminal: %w", err)
	}
	defer term.Restore(fd, state) // after an interrupt, the read below has not turned the echo back on
	fmt.Fprint(e.Err, question+": ")
	read := func(context.Context) ([]byte, error) { // a read from a terminal cannot be cancelled
		if !secret {
			return bufio.NewReader(e.In).ReadBytes('\n')
		}
		defer fmt.Fprintln(e.Err)
		return term.ReadPassword(fd)
	}
	if line, err := fault.Isolate(ctx, nil, read).Wait(ctx, 0); err == nil {
		return input.Trim(string(line)), nil
	}
	fmt.Fprintln(e.Err)
	return "", errkind.Refused(errors.New("the question was not answered, so nothing was done"))
}
