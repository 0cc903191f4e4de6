package relaycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/rekey"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// replaceFlags select the form of "relay rekey" that replaces keys from start to finish.
type replaceFlags struct {
	rekey.Options
	onRailway bool
	reader    *config.Reader
}

func (f *replaceFlags) isSelected() bool { return f.RelayKey || f.BackupKey }

func bindReplaceFlags(cmd *cobra.Command, reader *config.Reader) *replaceFlags {
	f := &replaceFlags{reader: reader}
	cmd.Flags().BoolVar(&f.RelayKey, "relay-key", false, "replace the relay key, from start to finish")
	cmd.Flags().BoolVar(&f.BackupKey, "backup-key", false, "replace the age key of the backups, from start to finish")
	cmd.Flags().BoolVar(&f.onRailway, "railway", false, "replace the keys of the Railway service that this folder is linked to")
	cmdutil.File.FlagVar(cmd, &f.IdentityFile, "identity", "", "`file` with the old age identities, if the relay has none or their variable is sealed")
	cmdutil.Check(cmd, func([]string) error {
		if f.onRailway {
			reader.IgnoreFiles()
		}
		for _, rule := range []struct {
			applies bool
			flags   []string
			why     string
		}{
			{!f.isSelected(), []string{"railway", "yes"}, "requires --relay-key, --backup-key or both"},
			{f.RelayKey && !f.BackupKey, []string{"identity"}, "requires --backup-key, or a stopped relay's rekey"},
			{f.isSelected(), []string{"key", "reason", "force"}, "applies only to a stopped relay's rekey: leave it out"},
			{f.isSelected(), []string{"confirm"}, "applies only to a stopped relay's rekey: use --yes"},
			{f.onRailway, []string{"store-dir", "config", "context"}, "does not apply to Railway: leave it out"},
		} {
			if i := slices.IndexFunc(rule.flags, cmd.Flags().Changed); rule.applies && i >= 0 {
				return errkind.Usage(fmt.Errorf("--%s %s", rule.flags[i], rule.why))
			}
		}
		return nil
	})
	return f
}

// replaceKeys prints its own result, because the replacement must not end before that is shown.
func (f *replaceFlags) replaceKeys(ctx context.Context, e cmdutil.Streams, s config.Settings, action *cmdutil.ActionFlags) (err error) {
	platform := rekey.Railway()
	if !f.onRailway {
		if platform, err = rekey.Systemd(f.reader, s); err != nil {
			return err
		}
	}
	f.Now = time.Now()
	r, err := rekey.Plan(ctx, platform, f.Options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if action.DryRun {
		return cmdutil.Lines(r.Preview(), append(r.DescribePlan(), "This was a dry run, so nothing was changed.")...).Write(e, action.JSON)
	}
	if err := cmdutil.PrintLines(e.Err, r.DescribePlan()...); err != nil {
		return err
	}
	if err := action.Ask(e, "yes"); err != nil {
		return err
	}
	return r.Run(ctx, e.Err, func(result rekey.Result) error {
		return cmdutil.Lines(result, r.DescribeResult(result)...).Write(e, action.JSON)
	})
}

// NewKeyState returns the command that "relay rekey" runs on the relay's machine.
func NewKeyState(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     rekey.StateCommand,
		Short:   "Describe the relay's public keys and their sources, for relay rekey",
		Example: "  agentmbx relay " + rekey.StateCommand + " --json",
		Hidden:  true,
	}
	testBucket := cmd.Flags().Bool(rekey.BucketFlag, false, "also test whether a new relay key could use the bucket")
	reader := config.Bind(cmd, "store-dir")
	return reader.Builder(e).Report(func(ctx context.Context, s config.Settings, _ []string) (*cmdutil.Result, error) {
		state, err := rekey.ReadState(ctx, reader, s, *testBucket)
		return cmdutil.Render(state, func(e cmdutil.Streams, state rekey.State) error { return cmdutil.PrintJSON(e.Out, state) }), err
	})
}
