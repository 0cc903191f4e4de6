package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// listReplaced reads a local folder itself, so it works without a usable store and migrates none.
func listReplaced(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings) (list []backup.ReplacedStore, err error) {
	if !target.Remote() {
		return backup.ListReplaced(s.StoreDir)
	}
	err = target.Builder(e).Open(ctx, func(svc admin.API) (err error) {
		list, err = svc.ReplacedStores(ctx)
		return err
	})
	return list, err
}

func replacedListResult(list []backup.ReplacedStore) *cmdutil.Result {
	if len(list) == 0 {
		return cmdutil.Lines([]backup.ReplacedStore{}, "no replaced stores")
	}
	return cmdutil.Render(list, func(e cmdutil.Streams, list []backup.ReplacedStore) error {
		return errors.Join(printReplaced(e.Out, list), printMailNotes(e.Err, list))
	})
}

func printReplaced(w io.Writer, list []backup.ReplacedStore) error {
	return cmdutil.Columns[backup.ReplacedStore]{
		{Title: "KIND", Cell: func(s backup.ReplacedStore) string { return s.Kind }},
		{Title: "REPLACED", Cell: func(s backup.ReplacedStore) string { return cmdutil.AgeOrTime(w, s.At) }},
		{Title: "BYTES", Cell: func(s backup.ReplacedStore) string { return display.Size(s.Bytes) }},
		{Title: "FILE", Below: true, Cell: func(s backup.ReplacedStore) string { return s.Path }},
	}.Print(w, list)
}

// printMailNotes names the stores that have left-out mail.
func printMailNotes(w io.Writer, list []backup.ReplacedStore) error {
	var lines []string
	for _, s := range list {
		if s.LeftOutMail > 0 {
			lines = append(lines, "keep "+filepath.Base(s.Path)+": "+s.MailNote()+"; restore it to get that mail back")
		}
	}
	return cmdutil.PrintLines(w, lines...)
}

func hasLeftOutMail(s backup.ReplacedStore) bool { return s.LeftOutMail > 0 }

// noteReplaced follows the list of backups. It uses standard error, because scripts take every
// row of the output for a backup.
func noteReplaced(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings) error {
	list, err := listReplaced(ctx, e, target, s)
	if err != nil {
		return cmdutil.PrintLines(e.Err, "note: "+e.Suggest(display.OneLine(err)))
	}
	if len(list) == 0 {
		return nil
	}
	heading := "\nAlso on the store's disk: " + summariseReplaced(list) + "."
	if !slices.ContainsFunc(list, hasLeftOutMail) {
		separator := " "
		if cmdutil.IsTerminal(e.Err) { // one line would not fit
			separator = "\n"
		}
		heading += separator + "To free that space: agentmbx relay backups prune --replaced"
	}
	e.Advise(heading)
	return errors.Join(printReplaced(e.Err, list), printMailNotes(e.Err, list))
}

func summariseReplaced(list []backup.ReplacedStore) string {
	var bytes int64
	for _, s := range list {
		bytes += s.Bytes
	}
	return fmt.Sprintf("%s (%s)", display.Plural(len(list), "replaced store"), display.Size(bytes))
}

// pruneReplaced removes the selected replaced stores, or else all that exist now. That excludes the
// copy which opening a stopped store of an older schema is about to save.
func pruneReplaced(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings, selected []string, flags *cmdutil.ActionFlags) (done []backup.Decision, err error) {
	if !target.Remote() && !storage.Locate(s).Shared() {
		if err := restore.CheckNotStarted(s.StoreDir); err != nil {
			return nil, classify.Restore(err)
		}
	}
	list, err := listReplaced(ctx, e, target, s)
	if err != nil {
		return nil, err
	}
	if list, err = selectReplaced(list, selected); err != nil {
		return nil, classify.Admin(err)
	}
	var spare []backup.ReplacedStore
	for _, replaced := range list {
		if replaced.IsAt(s.RestoreSource()) {
			fmt.Fprintf(e.Err, "note: keeping %s while MBX_RELAY_RESTORE_FROM names it\n", cmdutil.Printable(replaced.Path))
			continue
		}
		spare = append(spare, replaced)
	}
	opened := false
	err = target.Builder(e).Open(ctx, func(svc admin.API) (err error) {
		opened = true
		done, err = confirmAndPrune(ctx, e, svc, spare, flags)
		return err
	})
	if err != nil && !opened && len(list) > 0 {
		err = fmt.Errorf("%w; nothing was removed, because a replaced store may be the best copy left: if you need the space first, delete files that agentmbx relay backups --replaced lists", err)
	}
	return done, err
}

// selectReplaced returns the stores that have the given file names or paths, or all if there are none.
func selectReplaced(list []backup.ReplacedStore, names []string) (selected []backup.ReplacedStore, _ error) {
	if len(names) == 0 {
		return list, nil
	}
	for _, name := range names {
		i := slices.IndexFunc(list, func(s backup.ReplacedStore) bool { return name == s.Path || name == filepath.Base(s.Path) })
		if i < 0 {
			return nil, fmt.Errorf("%w: no replaced store %.100q, so nothing was removed: list them with agentmbx relay backups --replaced", errkind.ErrNotFound, name)
		}
		selected = append(selected, list[i])
	}
	return selected, nil
}

// confirmAndPrune removes those of the stores that the relay can spare.
func confirmAndPrune(ctx context.Context, e cmdutil.Streams, svc admin.API, list []backup.ReplacedStore, flags *cmdutil.ActionFlags) ([]backup.Decision, error) {
	a := admin.PruneReplacedAction{Action: flags.Action(), DryRun: true}
	for _, s := range list {
		a.Names = append(a.Names, filepath.Base(s.Path)) // a relay in a container has other paths for the same files
	}
	plan, err := svc.PruneReplaced(ctx, a)
	if err != nil || flags.DryRun || len(backup.RemovedPaths(plan)) == 0 {
		return plan, err
	}
	a.Names, a.DryRun = nil, false
	for _, path := range backup.RemovedPaths(plan) {
		a.Names = append(a.Names, filepath.Base(path))
	}
	question := "remove " + display.Plural(len(a.Names), "replaced store") + " for good; a restore or an upgrade cannot be undone without its replaced store"
	if slices.ContainsFunc(list, hasLeftOutMail) {
		question += ", and the mail that a restore left out may be lost"
	}
	if err := confirmRemoval(e, flags, plan, question); err != nil {
		return nil, err
	}
	return svc.PruneReplaced(ctx, a)
}
