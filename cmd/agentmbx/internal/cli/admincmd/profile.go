package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

func newAdminProfile(e cmdutil.Streams) *cobra.Command {
	seconds := int(api.DefaultProfile / time.Second)
	cmd := &cobra.Command{
		Use:   "profile KIND FILE",
		Short: "Have the running relay profile itself",
		Long: `Have the relay that runs on the store profile itself, and write that into FILE (0600),
for go tool pprof; a trace is for go tool trace, and stacks are text. KIND is one of
` + strings.Join(api.ProfileKinds, ", ") + `. cpu and trace watch the relay for --seconds.

Only the socket in the store's folder has profiles: no port does. A profile holds
names of functions and no mail. A file that exists is never written over.`,
		Example: `  agentmbx relay admin profile cpu cpu.pprof --seconds 30 --store-dir ./data
  agentmbx relay admin profile heap heap.pprof
  agentmbx relay admin profile stacks stacks.txt`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && !slices.Contains(api.ProfileKinds, args[0]) {
				return fmt.Errorf("%.40q is no profile: want one of %s", args[0], strings.Join(api.ProfileKinds, ", "))
			}
			return cmdutil.NArgs(2, 2, "a kind of profile or a new file for it")(cmd, args)
		},
	}
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().IntVar(&seconds, "seconds", seconds, "how long cpu and trace watch the relay")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		kind, file := args[0], args[1]
		if err := cmdutil.CheckOutputFile(file, "name a file for the profile"); err != nil {
			return err
		}
		if most := int(api.MaxProfile / time.Second); seconds < 1 || seconds > most {
			return cmdutil.Usage(fmt.Errorf("--seconds is %d: want 1 to %d", seconds, most))
		}
		s, err := r.Read()
		if err != nil {
			return err
		}
		return takeProfile(cmd.Context(), e, s.StoreDir, kind, time.Duration(seconds)*time.Second, file)
	}
	return cmd
}

// takeProfile writes a profile into a new file, which is gone again unless all of the
// profile came.
func takeProfile(ctx context.Context, e cmdutil.Streams, dir, kind string, length time.Duration, file string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return cmdutil.Refused(fmt.Errorf("%s exists: name a new file", file))
	}
	if err != nil {
		return err
	}
	err = api.At(dir).Profile(ctx, kind, length, f)
	if errors.Is(err, api.ErrNotRunning) {
		err = cmdutil.NotFound(fmt.Errorf("%w: only a running relay can be profiled, on its own machine", err))
	}
	if err = errors.Join(cmdutil.AdminError(err), f.Close()); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	_, err = fmt.Fprintf(e.Out, "%s profile in %s\n", kind, file)
	return err
}
