package service

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The two lists that Messages merges. Within a millisecond, rejected messages come first.
const (
	listAccepted = "messages"
	listRejected = "rejected-messages"
)

// messageRow is an accepted copy or, in listRejected, a rejection.
type messageRow struct {
	rejectionRow
	accepted store.Copy
}

// Messages implements [admin.API].
func (l *Local) Messages(ctx context.Context, f admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	f.Until = cmp.Or(f.Until, time.UnixMilli(maxUnixMilli))
	found, err := l.o.Relay.RejectedItems(ctx, isMessageID)
	if err != nil {
		return admin.Page[admin.TracedItem]{}, err
	}
	return l.readLists(ctx, f.Paging, []string{listAccepted, listRejected}, func(snap *snapshot, p *pager[admin.TracedItem], at cursor) error {
		senders, errSender := snap.findHostSet(ctx, f.Sender)
		targets, errTarget := snap.findHostSet(ctx, f.Target)
		if err := cmp.Or(errSender, errTarget); err != nil {
			return err
		}
		rejected, err := snap.rejectedRows(found, f, senders, targets)
		if err != nil {
			return err
		}
		end, err := snap.messageWindow(f, at, int(p.maxExamined))
		if err != nil {
			return err
		}
		q := store.CopyQuery{Since: f.Since, Senders: senders.knownKeys(), Targets: targets.knownKeys(), SkipReceipts: true}
		if !end.atStart() {
			q.Since = end.timestamp()
			rejected = slices.DeleteFunc(rejected, func(r rejectionRow) bool { return r.cursor.At < end.At })
		}
		return p.fillWindow(at, end, rowSource[messageRow, admin.TracedItem]{
			read: func(after cursor, each func(messageRow) bool) error {
				return mergeMessages(snap.Reader, rejected, q, f.Until, after, each)
			},
			render: func(r messageRow) (it admin.TracedItem, ok bool, err error) {
				switch c := r.accepted; {
				case r.cursor.List == listRejected:
					it, err = snap.tracedRejection(r.Rejection)
				case isMessageID(c.ItemID) && senders.hasKey(c.Sender) && targets.hasKey(c.Target):
					it, err = snap.tracedCopy(c, nil)
				default:
					return it, false, nil
				}
				if err == nil {
					it.Detail = describeState(it, snap.now)
				}
				return it, true, err
			},
			cursorOf: func(r messageRow) cursor { return r.cursor },
		})
	})
}

// messageWindow returns the cursor that follows about n more copies, or the zero cursor if the search ends sooner.
func (snap *snapshot) messageWindow(f admin.MessageFilter, at cursor, n int) (cursor, error) {
	before := f.Until
	if !at.atStart() {
		before = at.timestamp()
	}
	oldest, err := snap.CopyWindow(before, n)
	if err == nil && !oldest.After(f.Since) {
		return cursor{}, nil
	}
	return windowEnd(cursor{List: listAccepted, At: oldest.UnixMilli()}, err)
}

func isMessageID(id string) bool {
	return !strings.HasPrefix(id, "receipt:") && !strings.HasPrefix(id, "expired:")
}

// rejectedRows filters rejections and sorts them by their first attempt, so that a retry
// does not move one to another page.
func (snap *snapshot) rejectedRows(found []relay.Rejection, f admin.MessageFilter, senders, targets hostSet) (rows []rejectionRow, err error) {
	hosts, err := snap.resolveHosts(strings.TrimSpace(f.Target))
	names := []string{wire.FoldName(f.Target)} // a v1 push has only its target's name
	for _, h := range hosts {
		names = append(names, wire.FoldName(h.Name))
	}
	for _, x := range found {
		toName := x.Target.IsZero() && slices.Contains(names, wire.FoldName(x.TargetName))
		toTarget := targets.hasKey(x.Target) || toName
		if toTarget && senders.hasKey(x.Sender) && !x.LastAt.Before(f.Since) && x.FirstAt.Before(f.Until) {
			name := wire.HashHex(slices.Concat(x.Sender[:], x.Target[:], []byte(x.TargetName+" "+x.ItemID)))
			rows = append(rows, rejectionRow{x, cursor{List: listRejected, At: max(x.FirstAt.UnixMilli(), 0), Name: name}})
		}
	}
	slices.SortFunc(rows, rejectionRow.compare)
	return rows, err
}

// mergeMessages calls each for the rows of both lists after a cursor, until it returns false.
func mergeMessages(r store.Reader, rejected []rejectionRow, q store.CopyQuery, until time.Time, after cursor, each func(messageRow) bool) error {
	before := store.CopyCursor{AcceptedAt: until}
	switch after.List {
	case listAccepted:
		before = store.CopyCursor{AcceptedAt: after.timestamp(), Row: store.DedupKey{Sender: after.Key, ItemID: after.Name, Target: after.To}}
		for len(rejected) > 0 && rejected[0].cursor.At >= after.At {
			rejected = rejected[1:]
		}
	case listRejected:
		before.AcceptedAt = after.timestamp().Add(time.Millisecond)
		for len(rejected) > 0 && rejected[0].compare(rejectionRow{cursor: after}) <= 0 {
			rejected = rejected[1:]
		}
	}
	more := true
	yieldRejected := func(since int64) bool {
		for ; more && len(rejected) > 0 && rejected[0].cursor.At >= since; rejected = rejected[1:] {
			more = each(messageRow{rejectionRow: rejected[0]})
		}
		return more
	}
	err := r.CopiesBefore(before, q, func(c store.Copy, at store.CopyCursor) bool {
		row := messageRow{accepted: c}
		row.cursor = cursor{List: listAccepted, At: at.AcceptedAt.UnixMilli(), Name: at.Row.ItemID, Key: at.Row.Sender, To: at.Row.Target}
		more = yieldRejected(row.cursor.At) && each(row)
		return more
	})
	yieldRejected(0)
	return err
}
