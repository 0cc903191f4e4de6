package rekey

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Platform holds a relay's variables and runs it. Its changes are safe to repeat.
type Platform interface {
	// describe is complete once readVariables has returned.
	describe() description
	// readVariables returns the variables that are set. A sealed one is "".
	readVariables(ctx context.Context) (map[string]string, error)
	// checkVariables returns an error if the relay would refuse to start with these values.
	checkVariables(list []variable) error
	// protect keeps a folder of keys out of uploads and commits.
	protect(path string) error
	// setVariables sets the values in order, and does not restart the relay.
	setVariables(ctx context.Context, list []variable) error
	deleteVariable(ctx context.Context, name string) error
	// awaitRestart waits for a restart that has already begun, whatever its outcome.
	awaitRestart(ctx context.Context) error
	// restart returns once the relay serves with the current variables.
	restart(ctx context.Context) error
	// command returns "agentmbx relay" with args, on the relay's machine.
	command(ctx context.Context, args ...string) *exec.Cmd
}

// description has the facts in which platforms differ.
type description struct {
	name, id    string // of the relay, for the operator and for the journal
	parent      string // the folder in which to save the keys
	envFile     string // the file that holds the variables, or ""
	isLocal     bool   // the relay's machine is this one
	prefix      string // precedes a command for the relay's machine
	restart     string // names that step in a plan
	restarting  string // and while it runs
	stateAdvice string // follows an error of readState
}

func readState(ctx context.Context, p Platform, flags ...string) (State, error) {
	state, err := runRelayCommand[State](ctx, p, append([]string{StateCommand}, flags...)...)
	if err == nil && !state.Database && state.Fingerprint == "" {
		err = errors.New("the relay reported none")
	}
	if err != nil {
		return State{}, fmt.Errorf("read the relay's keys: %w", err)
	}
	return state, nil
}

// runRelayCommand returns what a command prints with --json on the relay's machine.
func runRelayCommand[T any](ctx context.Context, p Platform, args ...string) (result T, err error) {
	cmd := p.command(ctx, append(args, "--json")...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return result, explainExit(err, stdout.String()+stderr.String())
	}
	err = decodeResult(stdout.String(), &result)
	return result, err
}

// decodeResult skips the lines around the result, because a remote shell may mix in standard error.
// It requires a result, because railway ssh can exit with 0 without running its command.
func decodeResult[T any](output string, result *T) error {
	start := strings.Index("\n"+output, "\n{")
	if start < 0 {
		return fmt.Errorf("the command printed no result: %s", lastLine(output))
	}
	if err := findFailure(output); err != nil {
		return err
	}
	return json.NewDecoder(strings.NewReader(output[start:])).Decode(result)
}

// findFailure returns the error that a command has printed with --json, or nil.
func findFailure(output string) error {
	for line := range strings.Lines(output) {
		var failure struct {
			Error string
			Code  int
		}
		if json.Unmarshal([]byte(line), &failure) != nil || failure.Error == "" {
			continue
		}
		err := errors.New(cmdutil.Printable(failure.Error))
		switch failure.Code {
		case cmdutil.CodeUsage:
			return errkind.Usage(err)
		case cmdutil.CodeRefused:
			return errkind.Refused(err)
		case cmdutil.CodeUnhealthy:
			return errkind.Unhealthy(err)
		}
		return err
	}
	return nil
}

func explainExit(err error, output string) error {
	if failure := findFailure(output); failure != nil {
		return failure
	}
	return fmt.Errorf("%w: %s", err, lastLine(output))
}

func lastLine(output string) string {
	output = strings.TrimSpace(output)
	return cmdutil.Printable(output[strings.LastIndexByte(output, '\n')+1:])
}
