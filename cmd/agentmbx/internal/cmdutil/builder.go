package cmdutil

import (
	"context"

	"github.com/spf13/cobra"
)

// Builder completes a command that works on an S, such as a relay's admin service or a
// host. It opens the S, runs the command's function and prints the result.
type Builder[S any] struct {
	Streams
	Cmd *cobra.Command
	// Open calls fn with the S, closes the S, and adds an exit code to the error.
	Open func(ctx context.Context, fn func(S) error) error
}

// NewBuilder returns the builder of a command whose S, which read returns, needs no closing.
func NewBuilder[S any](e Streams, cmd *cobra.Command, read func() (S, error)) Builder[S] {
	return Builder[S]{Streams: e, Cmd: cmd, Open: func(_ context.Context, fn func(S) error) error {
		on, err := read()
		if err != nil {
			return err
		}
		return fn(on)
	}}
}

// Run completes a command that prints its own output.
func (b Builder[S]) Run(run func(ctx context.Context, on S, args []string) error) *cobra.Command {
	b.Cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return b.Open(cmd.Context(), func(on S) error { return run(cmd.Context(), on, args) })
	}
	return b.Cmd
}

// Report completes a command that prints one result, and adds --json. If run returns an
// error, its result is ignored.
func (b Builder[S]) Report(run func(ctx context.Context, on S, args []string) (*Result, error)) *cobra.Command {
	return b.printResult(JSONFlag(b.Cmd), run)
}

// Action is like Report, for a command that has the flags of [BindAction].
func (b Builder[S]) Action(f *ActionFlags, run func(ctx context.Context, on S, args []string) (*Result, error)) *cobra.Command {
	return b.printResult(&f.JSON, run)
}

func (b Builder[S]) printResult(asJSON *bool, run func(context.Context, S, []string) (*Result, error)) *cobra.Command {
	return b.Run(func(ctx context.Context, on S, args []string) error {
		r, err := run(ctx, on, args)
		if err != nil {
			return err
		}
		return r.Write(b.Streams, *asJSON)
	})
}

// List completes a command that prints a [List] page by page, and adds the flags of
// [BindListing].
func (b Builder[S]) List(cursor string, list func(ctx context.Context, on S, args []string) (Pager, error)) *cobra.Command {
	f := BindListing(b.Cmd, cursor)
	return b.Run(func(ctx context.Context, on S, args []string) error {
		l, err := list(ctx, on, args)
		if err != nil {
			return err
		}
		return l.printPages(b.Streams, f)
	})
}

// Check adds a check of a command's flags and arguments. Checks run in the order in which
// they were added, before the command opens anything.
func Check(cmd *cobra.Command, check func(args []string) error) {
	earlier := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if earlier != nil {
			if err := earlier(cmd, args); err != nil {
				return err
			}
		}
		return check(args)
	}
}
