package relaycmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rekeyPreview is what `relay rekey --dry-run --json` prints.
type rekeyPreview struct {
	DryRun    bool   `json:"dry_run"`
	From      string `json:"from"`
	KeySource string `json:"key_source"`
	Notices   int64  `json:"notices"`
	To        string `json:"to"` // empty if the key would be generated

	Warnings []string `json:"warnings,omitempty"`
}

func NewRekey(e cmdutil.Streams) *cobra.Command {
	var o storage.RekeyOptions
	cmd := &cobra.Command{
		Use:   "rekey",
		Short: "Replace a lost or stolen relay key or backup key",
		Long: `With --relay-key, --backup-key or both, replace those keys from start to finish. Run it as
root for the systemd service, or with --railway in the folder that is linked to the service.
It shows its plan and asks. It then saves new keys in the folder new-keys, sets the relay's
variables, restarts or deploys once, takes a backup and drills it. At the end it lists the
files to save, the command for the hosts' owners, and the backups that the old keys protect.
If it is interrupted or a step fails, run it again to finish with the same keys.

Every host stops using the relay until its owner confirms a new relay key; mail waits and
nothing is lost. The old relay key is not needed. New backups are encrypted to a new backup
key alone, of the same kind as the old one. The relay keeps its old identities for reading,
and one that has no identity gets none. If its identity is in a sealed variable, pass your
copy with --identity. On PostgreSQL, or if a key comes from a file other than relay.env or
the store's relay.key, the command changes nothing, and the exit code is 3.

Without those flags, it only gives the store of a stopped relay a new relay key and a new
epoch. The key comes from MBX_RELAY_KEY or --key. If neither is set, a new relay.key is
generated. An existing relay.key is kept as relay.key.FINGERPRINT.old. Type the store's
current fingerprint when asked, or give it with --confirm. If the relay has a bucket, the
command needs its settings, and first merges any revocations in it that the store lacks. If
it cannot read them, it changes nothing, and the exit code is 3. If you keep the age identity
off the relay, pass it with --identity. The next start takes a backup.

With MBX_RELAY_DATABASE_URL, stop every replica first and put the new key in
MBX_RELAY_KEY: none is generated. The store's folder needs space for a copy of the store.

If the store is lost too, first run agentmbx relay restore with --key-lost.

An earlier backup can still be restored while this store or the bucket has the record
of the rekey. Otherwise it requires the old key, so keep that as long as its backups.`,
		Example: `  sudo agentmbx relay rekey --relay-key --backup-key
  agentmbx relay rekey --backup-key --railway --dry-run
  agentmbx relay rekey --store-dir ./data --confirm 1f3a-09bc-77d0-e214 --reason "relay.key was lost"`,
	}
	cmdutil.File.FlagVar(cmd, &o.KeyFile, "key", "", "`file` with the new key")
	confirm := cmdutil.Word.Flag(cmd, "confirm", "", "the store's current `fingerprint`; skips the confirmation prompt")
	cmd.Flags().BoolVar(&o.Force, "force", false, "replace the key even if the revocations in the bucket cannot be read")
	reason := cmdutil.BindReason(cmd, "`reason` to record in the relay log")
	action := cmdutil.BindConfirmation(cmd)
	cmd.Flags().BoolVar(&action.JSON, "json", false, "print JSON")
	reader := config.Bind(cmd, "store-dir")
	replace := bindReplaceFlags(cmd, reader)
	return reader.Builder(e).Run(func(ctx context.Context, s config.Settings, _ []string) error {
		if replace.isSelected() {
			return replace.replaceKeys(ctx, e, s, action)
		}
		if err := connect.CheckFolder(cmd, reader, s); err != nil {
			return err
		}
		s.AgeIdentityFile = cmp.Or(replace.IdentityFile, s.AgeIdentityFile)
		o.Reason, o.DryRun = reason.Reason, action.DryRun
		cmdutil.SetRelay(cmd, s.StoreName())
		o.Confirm = func(current string) error {
			if o.DryRun && *confirm == "" {
				return nil
			}
			return confirmRekey(e, cmdutil.RelayName(cmd), *confirm, current)
		}
		result, err := rekeyStore(ctx, e, s, o, cmdutil.RelayName(cmd))
		if err != nil {
			return err
		}
		return result.Write(e, action.JSON)
	})
}

func rekeyStore(ctx context.Context, e cmdutil.Streams, s config.Settings, o storage.RekeyOptions, relayName string) (*cmdutil.Result, error) {
	r, err := storage.Rekey(ctx, e, s, o)
	if o.DryRun {
		lines := []string{
			fmt.Sprintf("would replace the relay key %s of %s with %s (in %s)", r.From, relayName, cmp.Or(r.To, "a generated key"), r.KeySource),
			"would start a new epoch and sign " + display.Plural(r.Notices, "expiry notice") + " again; every host would have to confirm the new key",
		}
		for _, warning := range e.SuggestAll(r.Warnings) {
			lines = append(lines, "would warn: "+warning)
		}
		return cmdutil.Lines(rekeyPreview{DryRun: true, From: r.From, KeySource: r.KeySource, Notices: r.Notices, To: r.To, Warnings: r.Warnings}, lines...), err
	}
	if r.Confirm == "" {
		return nil, err
	}
	return cmdutil.Render(r, func(e cmdutil.Streams, r storage.RekeyResult) error { return printRekey(e, s, r) }).StoppedBy(err), nil
}

// confirmRekey requires the operator to enter the fingerprint of the key being replaced.
func confirmRekey(e cmdutil.Streams, relayName, given, current string) error {
	where := "--confirm"
	if given == "" {
		where = "the fingerprint you typed"
		if !cmdutil.Interactive(e.In) {
			return errkind.Usage(fmt.Errorf("a rekey requires confirmation: run it in a terminal, or pass the store's current fingerprint with --confirm %s", current))
		}
		fmt.Fprintf(e.Err, "This changes the relay %s.\nEvery host stops using this relay until its owner confirms the new key.\nThe store's current fingerprint is %s. Type it to continue: ", relayName, current)
		line, err := bufio.NewReader(io.LimitReader(e.In, 200)).ReadString('\n')
		if given = input.Trim(line); given == "" {
			fmt.Fprintln(e.Err)
			return errkind.Usage(errors.Join(errors.New("no fingerprint was entered, so nothing was changed; in a script, pass --confirm FINGERPRINT"), ignoreEOF(err)))
		}
	}
	fp, err := wire.ParseFingerprint(given)
	if err != nil {
		return errkind.Usage(fmt.Errorf("%s: %w; nothing was changed", where, err))
	}
	if fp != current {
		return errkind.Refused(fmt.Errorf("%s is %s, but the store's current fingerprint is %s: nothing was changed", where, fp, current))
	}
	return nil
}

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func printRekey(e cmdutil.Streams, s config.Settings, r storage.RekeyResult) error {
	w := cmdutil.NewTable(e.Out)
	fmt.Fprintf(w, "relay key\t%s (from %s), was %s\n", r.To, r.KeySource, r.From)
	if r.OldKey != "" {
		fmt.Fprintf(w, "old key\tkept as %s\n", r.OldKey)
	}
	fmt.Fprintf(w, "epoch\t%s\n", r.Epoch)
	if r.Notices > 0 {
		fmt.Fprintf(w, "notices\t%s signed with the new key\n", display.Plural(r.Notices, "expiry notice"))
	}
	if r.NoticesLeft > 0 {
		fmt.Fprintf(w, "notices\t%s: hosts will quarantine %s\n",
			display.PluralOf(r.NoticesLeft, "unreadable expiry notice was left unchanged", "unreadable expiry notices were left unchanged"), display.Agree(r.NoticesLeft, "it", "them"))
	}

	for _, warning := range e.SuggestAll(r.Warnings) {
		fmt.Fprintf(w, "WARNING\t%s\n", cmdutil.Printable(warning))
	}
	fmt.Fprintf(w, "next\t%s\n", s.StartCommand())
	fmt.Fprintf(w, "on each host\t%s\n", r.Confirm)
	return w.Flush()
}
