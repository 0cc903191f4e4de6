package relaycmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// NewMigrate returns the command that moves a store between SQLite and PostgreSQL.
func NewMigrate(e cmdutil.Streams) *cobra.Command {
	var o storage.MigrateOptions
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Move a stopped relay between SQLite and PostgreSQL",
		Long: `Move a stopped relay's store from the store's folder to the PostgreSQL database in
MBX_RELAY_DATABASE_URL, or back. The relay key, the epoch, sequence numbers and queued
mail stay the same. The source is verified first, and every table is compared at the end.

The destination must have no store, and no relay may be running on either side. The
command needs the relay's key, from MBX_RELAY_KEY or relay.key. If it is interrupted,
run it again. Run it with the relay's settings: if the relay could not start with them
afterwards, nothing is changed.

The source is kept under another name, so that it cannot be served as a second copy:
the file becomes relay.db.migrated, or the schema becomes agentmbx_relay_migrated_TIME.
Delete it when you no longer need it. To go back, migrate in the other direction.

Start the migration within 10 minutes of stopping the relay, and the relay within 10
minutes of its end. Otherwise the epoch changes, and hosts resend unconfirmed mail.`,
		Example: `  export MBX_RELAY_DATABASE_URL=postgres://relay@db.internal/relay
  agentmbx relay migrate --to postgres --store-dir ./data --dry-run
  agentmbx relay migrate --to postgres --store-dir ./data
  agentmbx relay migrate --to sqlite --store-dir ./data`,
	}
	backends := cmdutil.Choice("postgres", "postgresql", "sqlite")
	backends.FlagVar(cmd, &o.To, "to", "", "the `backend` to move to: postgres or sqlite")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "copy and compare the store, then discard the copy")
	reader := config.Bind(cmd, "store-dir")
	o.CheckStart = func(s config.Settings, v store.Reader) ([]string, error) { return daemon.CheckMigrated(reader, s, v) }
	return reader.Builder(e).Report(func(ctx context.Context, s config.Settings, _ []string) (*cmdutil.Result, error) {
		switch o.To {
		case "":
			return nil, errkind.Usage(errors.New("--to is required: use postgres or sqlite"))
		case "postgresql":
			o.To = storage.ToPostgres
		}
		r, err := storage.Migrate(ctx, e, s, o)
		return cmdutil.Render(r, printMigration), err
	})
}

func printMigration(e cmdutil.Streams, r storage.MigrateResult) error {
	w := cmdutil.NewTable(e.Out)
	row := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%s\t%s\n", name, cmdutil.Printable(e.Suggest(fmt.Sprintf(format, args...))))
	}
	heading, from, to, back := "migrated", "SQLite in "+r.Dir, "PostgreSQL", storage.ToSQLite
	if r.To == storage.ToSQLite {
		from, to, back = to, from, storage.ToPostgres
	}
	if r.DryRun {
		heading = "would migrate"
	}
	row(heading, "from %s to %s", from, to)
	row("relay key", "%s (from %s)", r.Fingerprint, r.KeySource)
	if r.KeepsEpoch {
		row("epoch", "%s, kept if the relay starts within 10 minutes", r.Epoch)
	} else {
		row("epoch", "%s; the last heartbeat is not recent, so the next start rotates it", r.Epoch)
	}
	row("contents", "%s, %s, %s", display.Plural(r.Hosts, "host"), display.Plural(r.Items, "item"), display.Size(r.ItemBytes))
	var rows int64
	for _, n := range r.Rows {
		rows += n
	}
	if r.Resumed {
		row("compared", "by the interrupted run")
	} else {
		row("compared", "%s, %s: identical", display.Plural(len(r.Rows), "table"), display.Plural(rows, "row"))
	}
	for _, warning := range r.Warnings {
		row("WARNING", "%s", warning)
	}
	if r.DryRun {
		row("next", "nothing was changed: run the command without --dry-run")
		return w.Flush()
	}
	row("source", "set aside as %s", r.SetAside)
	start := config.Settings{StoreDir: r.Dir}.StartCommand()
	switch {
	case r.To == storage.ToSQLite:
		row("next", "unset %s and MBX_RELAY_DATABASE_DIRECT_URL, keep the key in %s,", config.EnvDatabaseURL, r.KeySource)
		row("", "and run %s", start)
	case r.KeySource == "MBX_RELAY_KEY":
		row("next", "set %s and MBX_RELAY_KEY, and run %s", config.EnvDatabaseURL, start)
	default:
		row("next", "set MBX_RELAY_KEY to the contents of %s,", r.KeySource)
		row("", "set %s, and run %s", config.EnvDatabaseURL, start)
	}
	row("to go back", "%s", display.Advice(fmt.Sprintf("stop the relay and run agentmbx relay migrate --to %s --store-dir %s", back, input.ShellQuote(r.Dir)),
		"move the store with a backup: see docs/deploy/postgresql.md#an-existing-relay-on-railway"))
	return w.Flush()
}
