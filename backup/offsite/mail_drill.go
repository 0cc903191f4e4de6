package offsite

import (
	"cmp"
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// DrillMail reads all the waiting mail that a recovery from b could merge, and calls each for its items.
// problem says why some could not be read, or may be missing. The check fails only if that is [ErrMailDamaged].
func (f *Folder) DrillMail(ctx context.Context, b Backup, o drill.Options, each func(store.Item)) (check backup.Check, problem error) {
	count := 0
	reader := MailReader{Has: Segments{}, StoreCreated: b.StoreCreated, TakenAt: b.Receipt.At, Identities: o.Identities, Now: o.Now(), Add: func(items []store.Item) error {
		for _, it := range items {
			each(it)
		}
		if count += len(items); o.Progress != nil {
			o.Progress("waiting mail", int64(count), 0)
		}
		return nil
	}}
	lost, err := reader.Read(ctx, f)
	problem = cmp.Or(err, cmp.Or(lost...))
	check = backup.Check{Name: "waiting mail", OK: !errors.Is(problem, ErrMailDamaged), Text: display.Plural(count, "item") + " read back from the bucket"}
	if problem != nil {
		check.Text += "; not all could be read: " + problem.Error()
	}
	unfinished := reader.Unfinished()
	if unfinished != nil {
		check.Text += "; a recovery would be degraded: " + unfinished.Error()
	}
	return check, cmp.Or(problem, unfinished)
}
