package relay

import (
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// logOps lists every kind of entry in the relay log. Add each new kind here: commands complete
// these, and refuse to filter by another until the log has an entry of that kind.
var logOps = []string{
	// Access and admission.
	"account-purged", "approve", "authority", "block", "block-account", "deny", "forget", "invite-create",
	"invite-revoke", "invite-use", "leave", "merge", "purge-account", "reject", "revoke", "rotate", "token-create",
	"token-revoke", "unblock", "unblock-account", "unwatch", "watch",
	// Mail and quotas.
	"discard", "dismiss-refused", "hold", "release", "set-quota", "sweep", "sweep-confirmed", "sweep-held",
	"unset-quota",
	// The state of the relay.
	"clock-jump", "clock-settled", "maintenance", "move", "rotate-epoch",
	// Written by package admin.
	"acknowledge", "backup", "backup-download", "backup-prune", "backup-upload", "condition-begin",
	"condition-end", "config-reload", "crash", "drill", "rebuild-evidence", "resolve-delivery",
	"resolve-evidence", "restore-failed", "restore-request", "run-job", "start", "stop", "test-channel", "upload",
	// Written while the relay is stopped.
	"import", "rekey", "restore",
}

// LogOps returns the kinds of entry in the relay log, sorted.
func LogOps() []string { return slices.Sorted(slices.Values(logOps)) }

// actionEntry is the relay log entry of an admin action.
type actionEntry struct {
	V      int    `json:"v"`
	Type   string `json:"type"`
	At     string `json:"at"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`

	Items    int            `json:"items,omitempty"` // number of items
	Groups   []*itemGroup   `json:"groups,omitempty"`
	Host     *hostEntry     `json:"host,omitempty"`
	Denial   *denialEntry   `json:"denial,omitempty"`
	Added    int64          `json:"added,omitempty"`    // number of denials added from an issuer's list
	Denials  []*denialEntry `json:"denials,omitempty"`  // the first few denials added
	Replaced []int64        `json:"replaced,omitempty"` // IDs of the denials that were replaced
	Refusals []Refusal      `json:"refusals,omitempty"`
	Change   any            `json:"change,omitempty"` // details that depend on the action

	op     string
	at     time.Time
	groups map[itemKind]*itemGroup
}

func newActionEntry(op, actor, reason string, at time.Time) actionEntry {
	return actionEntry{V: 1, Type: "relay-" + op, At: wire.FormatTime(at), Actor: actor, Reason: reason, op: op, at: at}
}

func (tx *txn) logAction(entry actionEntry) error {
	if entry.op == "approve" || entry.op == "reject" {
		return tx.logDecision(entry)
	}
	return store.AppendLog(tx, entry.at, entry.op, entry)
}

type hostEntry struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name,omitempty"`
}

// hostsEntry lists the hosts in a log entry.
type hostsEntry struct {
	Hosts []hostEntry `json:"hosts"`
}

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

func (e *actionEntry) addItem(it store.Item, o Outcome) {
	e.Items++
	kind := itemKind{o.Target, it.Sender, it.Kind, o.Notice}
	g, ok := e.groups[kind]
	if !ok {
		g = &itemGroup{itemKind: kind}
		if e.groups == nil {
			e.groups = map[itemKind]*itemGroup{}
		}
		e.groups[kind], e.Groups = g, append(e.Groups, g)
	}
	g.Bytes += it.Size
	g.Items = append(g.Items, itemEntry{o.Seq, o.ID, o.NewSeq})
}

// quoteForLog truncates and quotes untrusted text for a log.
func quoteForLog(s string) string { return fmt.Sprintf("%.100q", s) }
