package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

func newAdminProfile(e cmdutil.Streams) *cobra.Command {
	seconds := int(api.DefaultProfile / time.Second)
	cmd := &cobra.Command{
		Use:   "profile KIND FILE",
		Short: "Capture a profile of the running relay",
		Long: `Capture a profile of the running relay and write it to FILE (mode 0600). KIND is one of
` + strings.Join(api.ProfileKinds, ", ") + `. cpu and trace record for --seconds.
Open a trace with "go tool trace", stacks as text, and the rest with "go tool pprof".

Profiles are available only over the socket in the store's folder, not over TCP. They
contain function names but no mail. An existing file is never overwritten.`,
		Example: `  agentmbx relay admin profile cpu cpu.pprof --seconds 30 --store-dir ./data
  agentmbx relay admin profile heap heap.pprof
  agentmbx relay admin profile stacks stacks.txt`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && !slices.Contains(api.ProfileKinds, args[0]) {
				return fmt.Errorf("unknown profile kind %.40q: use one of %s", args[0], strings.Join(api.ProfileKinds, ", "))
			}
			return cmdutil.ExactArgs("the kind of profile", "the file to write")(cmd, args)
		},
	}
	cmdutil.Takes(cmd, cmdutil.Suggest(api.ProfileKinds...), cmdutil.File)
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().IntVar(&seconds, "seconds", seconds, "`number` of seconds to record a cpu or trace profile")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		kind, file := args[0], args[1]
		if err := cmdutil.CheckOutputFile(file, "name a file for the profile"); err != nil {
			return err
		}
		if maxSeconds := int(api.MaxProfile / time.Second); seconds < 1 || seconds > maxSeconds {
			return errkind.Usage(fmt.Errorf("--seconds is %d: must be from 1 to %d", seconds, maxSeconds))
		}
		s, err := r.Read()
		if err != nil {
			return err
		}
		if err := connect.CheckSocket(cmd, r, s); err != nil {
			return err
		}
		return takeProfile(cmd.Context(), e, s.StoreDir, kind, time.Duration(seconds)*time.Second, file)
	}
	return cmd
}

// takeProfile writes a profile to a new file, and removes the file if the profile is incomplete.
func takeProfile(ctx context.Context, e cmdutil.Streams, dir, kind string, length time.Duration, file string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return errkind.Refused(fmt.Errorf("%s exists: name a new file", file))
	}
	if err != nil {
		return err
	}
	err = api.At(dir).Profile(ctx, kind, length, f)
	if errors.Is(err, api.ErrNotRunning) {
		err = errkind.NotFound(fmt.Errorf("%w: only a running relay can be profiled, on its own machine", err))
	}
	if err = errors.Join(classify.Admin(err), f.Sync(), f.Close(), safefile.Sync(filepath.Dir(file))); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	_, err = fmt.Fprintf(e.Out, "wrote the %s profile to %s\n", kind, file)
	return err
}
