package cmdutil

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// ErrEndOfInput is the error of [Prompt] if the input ends before an answer begins.
var ErrEndOfInput = errors.New(unanswered)

const unanswered = "the question was not answered, so nothing was done"

// Prompt asks a question and returns the trimmed answer, which is not echoed if it is a
// secret. e.In must be [Interactive].
func Prompt(ctx context.Context, e Streams, question string, secret bool) (string, error) {
	if secret {
		restore, err := HideInput(e)
		if err != nil {
			return "", err
		}
		defer restore()
	}
	fmt.Fprint(e.Err, question+": ")
	read := func(context.Context) (string, error) { // a read from a terminal cannot be cancelled
		line, err := bufio.NewReader(e.In).ReadString('\n')
		if line == "" && errors.Is(err, io.EOF) {
			return "", ErrEndOfInput
		}
		return line, err
	}
	line, err := fault.Isolate(ctx, nil, read).Wait(ctx, 0)
	if secret || err != nil {
		fmt.Fprintln(e.Err)
	}
	switch {
	case errors.Is(err, ErrEndOfInput):
		return "", errkind.Refused(err)
	case err != nil:
		return "", errkind.Refused(errors.New(unanswered))
	}
	return input.Trim(applyBackspaces(line)), nil
}

// HideInput turns off the terminal's echo until restore is called. e.In must be [Interactive].
// term.ReadPassword would ignore the end of input, and reads only one line.
func HideInput(e Streams) (restore func() error, err error) {
	fd := RawInput(e.In).(*os.File).Fd()
	state, err := term.GetState(fd)
	if err != nil {
		return nil, fmt.Errorf("read from the terminal: %w", err)
	}
	hidden := *state
	hidden.Lflag &^= syscall.ECHO
	hidden.Lflag |= syscall.ICANON | syscall.ISIG
	hidden.Iflag |= syscall.ICRNL
	if err := term.Restore(fd, &hidden); err != nil {
		return nil, fmt.Errorf("turn off the terminal's echo: %w", err)
	}
	return func() error { return term.Restore(fd, state) }, nil
}

// applyBackspaces edits a line from a terminal whose Backspace key is not its erase character.
func applyBackspaces(line string) string {
	var kept []rune
	for _, r := range line {
		if r != '\b' {
			kept = append(kept, r)
		} else if len(kept) > 0 {
			kept = kept[:len(kept)-1]
		}
	}
	return string(kept)
}
