package admin

import (
	"context"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/logtext"
)

// LogReader has the reads that concern the relay log.
type LogReader interface {
	// Log returns relay log entries, newest first. It stops early once their contents
	// exceed MaxLogBytes, so only an empty result marks the end. See admin.LogPage.
	Log(ctx context.Context, f LogFilter) ([]LogEntry, error)
}

// LogFilter selects entries of the relay log.
type LogFilter struct {
	Op     string `json:"op,omitempty"`     // a kind of entry, or "" for all
	Text   string `json:"text,omitempty"`   // part of the op or the entry's JSON, in any case
	Before int64  `json:"before,omitempty"` // only entries with a lower ID; 0 for all
	Limit  int    `json:"limit,omitempty"`  // 1 to MaxLog

	After int64 `json:"after,omitempty"` // only entries with a higher ID
	// Since and Until select entries written at or after Since and before Until.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`

	// Actor is a part of the actor, with or without its prefix: "oncall" or "cli:oncall".
	// "token:oncall" matches only a token that the relay verified.
	Actor string `json:"actor,omitempty"`
	// Host is a current or former name, fingerprint or key. A name selects every host that
	// has had it, and an unknown name is errkind.ErrNotFound.
	Host string `json:"host,omitempty"`
}

// MaxLog is the maximum number of log entries or runs that one call returns.
const MaxLog = 10_000

// LogEntry is an entry in the relay log. Receipt is its content.
type LogEntry struct {
	ID      int64           `json:"id"`
	At      time.Time       `json:"at"`
	Op      string          `json:"op"`
	Receipt json.RawMessage `json:"receipt"`
}

// MaxLogBytes is the total size of entries after which [API.Log] stops early.
const MaxLogBytes = 2 << 20

// LogBatch is how many entries are read from the store at a time. It is small because one
// entry may list 500 items.
const LogBatch = 50

// Summary returns the entry's actor and a description of it. Both are untrusted text.
func (e LogEntry) Summary() (by, text string) { return logtext.Summarise(e.Receipt) }

// LogPage returns entries of the log, and whether older ones follow.
func LogPage(ctx context.Context, svc API, f LogFilter) (list []LogEntry, more bool, err error) {
	if list, err = svc.Log(ctx, f); err != nil || len(list) == 0 {
		return list, false, err
	}
	f.Before, f.Limit = list[len(list)-1].ID, 1
	older, err := svc.Log(ctx, f)
	return list, len(older) > 0, err
}
