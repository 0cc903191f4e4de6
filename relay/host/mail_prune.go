package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Pruned is the result of Prune.
type Pruned struct {
	Removed int64 `json:"removed"`
	Kept    struct {
		Outbox int64 `json:"outbox"` // still queued, or accepted by a relay and not confirmed
		Open   int64 `json:"open"`   // not acked in every local mailbox
	} `json:"kept"`
	Warning string `json:"warning,omitempty"` // why host.db has not shrunk
}

// errNoSpaceToPrune replaces the error of a full disk, whose advice is to prune.
var errNoSpaceToPrune = errors.New("the disk is too full even to remove mail: free up 8 MiB on it, and try again")

// Prune opens a home, calls [Host.Prune] and closes it. It also works if the disk is too full for Open.
func Prune(ctx context.Context, o Options, age time.Duration) (Pruned, error) {
	o, err := o.withAbsoluteHome()
	if err != nil {
		return Pruned{}, err
	}
	prune := func() (Pruned, error) {
		h, err := Open(ctx, o)
		if sqlitefile.IsFull(err) {
			return Pruned{}, errNoSpaceToPrune
		}
		if err != nil {
			return Pruned{}, err
		}
		out, err := h.Prune(ctx, age)
		return out, errors.Join(err, h.Close())
	}
	if hostdir.Check(o.Home) != nil { // Open explains the problem
		return prune()
	}
	return o.withReservedSpace(prune)
}

// Prune removes messages older than age that are acked in every local mailbox and are not
// awaiting delivery, and returns their space to the file system. It keeps their IDs
// permanently to detect duplicates, because a sender or relay can be restored from a backup
// of any age.
//
// A host reserves some disk space, so that Prune works on a full disk. After an error, Removed
// counts the messages that are gone.
func (h *Host) Prune(ctx context.Context, age time.Duration) (Pruned, error) {
	return h.opts.withReservedSpace(func() (out Pruned, err error) {
		counts, err := h.db.Prune(ctx, h.now().Add(-age).UnixMilli())
		out.Removed, out.Kept.Outbox, out.Kept.Open = counts.Removed, counts.Waiting, counts.Open
		if err != nil {
			return out, explainPruneError(out, "then stopped", err)
		}
		shrunk, err := h.db.Shrink(ctx)
		if err != nil {
			return out, explainPruneError(out, "but did not compact host.db", err)
		}
		if !shrunk {
			out.Warning = "host.db has not shrunk, but new mail will reuse its space: to shrink it, free up twice the size of the remaining mail, and prune again"
		}
		return out, nil
	})
}

func explainPruneError(done Pruned, outcome string, err error) error {
	if sqlitefile.IsFull(err) {
		err = errNoSpaceToPrune
	}
	return fmt.Errorf("removed %s, %s: %w", display.Plural(done.Removed, "message"), outcome, err)
}

// withReservedSpace releases the reserve while prune runs.
func (o Options) withReservedSpace(prune func() (Pruned, error)) (Pruned, error) {
	released, err := hostdb.ReleaseReserve(o.Home)
	if err != nil {
		o.warnOfReserve(err)
	}
	out, err := prune()
	if released == 0 {
		return out, err
	}
	freedOnlyPages := out.Removed > 0 && out.Warning != "" // they are inside host.db, but new mail passes through the WAL
	if err := hostdb.RestoreReserve(o.Home, released, freedOnlyPages); err != nil {
		o.warnOfReserve(err)
	}
	return out, err
}

func (o Options) warnOfReserve(err error) {
	o.logger().Warn("cannot reserve disk space, so prune may fail on a full disk", "err", err)
}
