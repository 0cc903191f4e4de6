package relay

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ItemRef identifies an item. All three fields must match, so an action on an item that
// has since moved reports [ProblemGone] and never affects another item.
type ItemRef struct {
	Target wire.PublicKey `json:"target"`
	Seq    int64          `json:"seq"`
	ID     string         `json:"id"`
}

// Deed is the actor and reason of an admin action. If Dry is set, the action runs and
// is rolled back, so it reports exactly what would change.
type Deed struct {
	Actor, Reason string
	Dry           bool
}

// Outcome is the result of an admin action for one item.
type Outcome struct {
	ItemRef
	Done    bool   `json:"done"`
	NewSeq  int64  `json:"new_seq,omitempty"` // set for a released item
	Notice  string `json:"notice,omitempty"`  // a Notice constant, for a discarded or damaged item
	Problem string `json:"problem,omitempty"` // a Problem constant, if Done is false
}

// Values of Outcome.Problem.
const (
	ProblemGone       = "gone" // acked, expired, moved or discarded
	ProblemHeld       = "held already"
	ProblemNotHeld    = "not held: hold it first"
	ProblemNoHost     = "its host is revoked: discard it, or let it expire"          // from Release
	ProblemSenderFull = "its sender's queue is full: the notice of it finds no room" // from Discard
	ProblemDamaged    = "damaged on disk: discard it; its sender has to send it again"
	ProblemLater      = "left for another call: this one moves 8 MiB at most" // not attempted; see MaxDeedBytes
)

// MaxItems is the maximum number of items in one admin action.
const MaxItems = 500

// MaxDeedBytes limits the mail that one call of [Relay.Hold] or [Relay.Release] moves,
// because other writes wait meanwhile. The first item is moved whatever its size. The
// item that would exceed the limit and all later ones get [ProblemLater].
// [Relay.Discard] moves no data and is not limited.
const MaxDeedBytes = 8 << 20

// ErrBadDeed means that the arguments of an admin action are invalid.
var ErrBadDeed = errors.New("bad request")

// errDryRun rolls back a dry run.
var errDryRun = errors.New("dry run")

// actionEntry is the relay log entry of an admin action.
type actionEntry struct {
	V      int    `json:"v"`
	Type   string `json:"type"`
	At     string `json:"at"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`

	Items    int                 `json:"items,omitempty"` // number of items
	Groups   []*itemGroup        `json:"groups,omitempty"`
	Host     *hostEntry          `json:"host,omitempty"`
	Denial   *denialEntry        `json:"denial,omitempty"`
	Added    int64               `json:"added,omitempty"`    // number of denials added from an issuer's list
	Denials  []*denialEntry      `json:"denials,omitempty"`  // the first few denials added
	Replaced []int64             `json:"replaced,omitempty"` // IDs of the denials that were replaced
	Refusals []telemetry.Refusal `json:"refusals,omitempty"`
	Change   any                 `json:"change,omitempty"` // details that depend on the action

	op     string
	at     time.Time
	groups map[itemKind]*itemGroup
}

func newActionEntry(op, actor, reason string, at time.Time) actionEntry {
	return actionEntry{V: 1, Type: "relay-" + op, At: wire.FormatTime(at), Actor: actor, Reason: reason, op: op, at: at}
}

// maxLoggedDenials is the most denials that one log entry lists.
const maxLoggedDenials = 50

// itemGroup holds the items of an admin action that share an itemKind, so that the log
// entry does not repeat those fields for each item.
type itemGroup struct {
	itemKind
	Bytes int64       `json:"bytes"` // total size of Items
	Items []itemEntry `json:"items"`
}

type itemKind struct {
	Target wire.PublicKey `json:"target"`
	Sender wire.PublicKey `json:"sender"`
	Kind   string         `json:"kind"`
	Notice string         `json:"notice,omitempty"`
}

type itemEntry struct {
	Seq    int64  `json:"seq"`
	ID     string `json:"id"`
	NewSeq int64  `json:"new_seq,omitempty"`
}

func (l *actionEntry) addItem(it store.Item, o Outcome) {
	l.Items++
	kind := itemKind{o.Target, it.Sender, it.Kind, o.Notice}
	g, ok := l.groups[kind]
	if !ok {
		g = &itemGroup{itemKind: kind}
		if l.groups == nil {
			l.groups = map[itemKind]*itemGroup{}
		}
		l.groups[kind], l.Groups = g, append(l.Groups, g)
	}
	g.Bytes += it.Size
	g.Items = append(g.Items, itemEntry{o.Seq, o.ID, o.NewSeq})
}

// runAdminAction runs fn in one transaction. fn fills in the log entry, which is written
// if fn returns true.
func (r *Relay) runAdminAction(ctx context.Context, op string, d Deed, fn func(c *txn, entry *actionEntry) (done bool, err error)) error {
	now := r.now()
	var done bool
	err := r.update(ctx, func(c *txn) (err error) {
		entry := newActionEntry(op, d.Actor, d.Reason, now)
		if done, err = fn(c, &entry); err == nil && done {
			err = c.logAction(entry)
		}
		if err == nil && d.Dry {
			err = errDryRun
		}
		return err
	})
	if errors.Is(err, errDryRun) {
		return nil
	}
	if err == nil && done {
		r.log.Info("admin action applied", "op", op, "actor", d.Actor, "reason", d.Reason)
	}
	return err
}

func (c *txn) logAction(entry actionEntry) error {
	if entry.op == "approve" || entry.op == "reject" {
		return c.logDecision(entry)
	}
	return storeio.AppendLog(c, entry.at, entry.op, entry)
}
