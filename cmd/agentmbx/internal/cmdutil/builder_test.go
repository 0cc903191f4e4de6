package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func TestBuilderReport(t *testing.T) {
	unhealthy, missing := errkind.Unhealthy(errors.New("unhealthy")), errkind.NotFound(errors.New("missing"))
	for _, tt := range []struct {
		name     string
		args     []string
		checkErr error
		result   *Result
		runErr   error
		out      string
		code     int
		steps    []string
	}{
		{name: "text", result: Lines(1, "a\x1b"), out: "a?\n"},
		{name: "JSON", args: []string{"--json"}, result: Lines(1, "a"), out: "1\n"},
		{name: "no result"},
		{name: "an error hides the result", result: Lines(1, "a"), runErr: missing, code: CodeNotFound},
		{name: "a verdict follows the result", result: Lines(1, "a").FailWith(unhealthy), out: "a\n", code: CodeUnhealthy},
		{name: "partial result", args: []string{"--json"}, result: Lines(1).StoppedBy(missing), out: "1\n", code: CodeNotFound},
		{name: "a failed check opens nothing", checkErr: errkind.Usage(errors.New("bad")), code: CodeUsage, steps: []string{"first check"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out bytes.Buffer
			var steps []string
			cmd := &cobra.Command{Use: "test", SilenceErrors: true, SilenceUsage: true}
			Check(cmd, func([]string) error { steps = append(steps, "first check"); return tt.checkErr })
			Check(cmd, func([]string) error { steps = append(steps, "second check"); return nil })
			b := Builder[int]{Streams: Streams{Out: &out}, Cmd: cmd, Open: func(_ context.Context, fn func(int) error) error {
				steps = append(steps, "open")
				return fn(0)
			}}
			b.Report(func(context.Context, int, []string) (*Result, error) { return tt.result, tt.runErr })
			cmd.SetArgs(append([]string{}, tt.args...))
			if code := ExitCode(cmd.ExecuteContext(t.Context())); code != tt.code || out.String() != tt.out {
				t.Errorf("got %q and exit code %d; want %q and %d", out.String(), code, tt.out, tt.code)
			}
			if tt.steps == nil {
				tt.steps = []string{"first check", "second check", "open"}
			}
			if !slices.Equal(steps, tt.steps) {
				t.Errorf("got steps %q; want %q", steps, tt.steps)
			}
		})
	}
}

// If printing fails, its error replaces a verdict but not the cause of a partial result.
func TestResultWriteFails(t *testing.T) {
	cause := errors.New("cause")
	r, w := io.Pipe()
	r.Close()
	if err := Lines(1, "a").FailWith(cause).Write(Streams{Out: w}, false); !errors.Is(err, io.ErrClosedPipe) || errors.Is(err, cause) {
		t.Errorf("with a verdict: got %v; want only the write error", err)
	}
	if err := Lines(1, "a").StoppedBy(cause).Write(Streams{Out: w}, false); !errors.Is(err, io.ErrClosedPipe) || !errors.Is(err, cause) {
		t.Errorf("with a partial result: got %v; want both errors", err)
	}
}
