// Package logtext summarises entries of the relay log for the CLI and the TUI.
package logtext

import (
	"encoding/json"
	"path"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Limits of a summary: the nesting that it describes, the array elements that it lists,
// and the size of an entry that it reads.
const (
	summaryDepth = 4
	summaryItems = 3
	summaryBytes = 256 << 10
)

// Summarise describes a log entry and returns its actor. Entries of unknown kinds are
// listed field by field, the reason first.
func Summarise(raw json.RawMessage) (by, text string) {
	fields, ok := jsonFields(raw[:min(len(raw), summaryBytes)])
	if !ok {
		return "", "no summary: the entry is not a JSON object"
	}
	var reason, kind string
	fields = slices.DeleteFunc(fields, func(f jsonField) bool {
		switch f.name {
		case "actor", "asked_by":
			by = f.stringValue()
		case "reason":
			reason = f.stringValue()
		case "type":
			kind = f.stringValue()
		case "v", "at":
		default:
			return false
		}
		return true
	})
	parts := knownSummary(kind, raw)
	if parts == nil {
		parts = describeFields(fields, 0)
	}
	return by, joinNonEmpty(" · ", append([]string{reason}, parts...)...)
}

// knownSummary describes the entries whose fields are mostly details. It returns nil for
// any other entry.
func knownSummary(kind string, raw json.RawMessage) []string {
	switch kind {
	case "relay-drill":
		var d drill.Receipt
		if json.Unmarshal(raw, &d) == nil && len(d.Checks) > 0 {
			return []string{d.Verdict(), path.Base(d.File)}
		}
	case "relay-condition-begin", "relay-condition-end":
		var c struct {
			ID, Subject, Replica, Cause string
			Since, Until                time.Time
		}
		if json.Unmarshal(raw, &c) == nil {
			if !c.Until.IsZero() {
				c.Cause = "ended after " + display.Approx(max(c.Until.Sub(c.Since), 0))
			}
			return []string{c.ID, c.Subject, c.Replica, c.Cause}
		}
	case "relay-backup":
		var b backup.Manifest
		if json.Unmarshal(raw, &b) == nil && b.File != "" {
			return []string{display.Size(b.Bytes) + ", " + countItems(b.Items), path.Base(b.File)}
		}
	case "relay-restore":
		var r restore.Receipt
		if json.Unmarshal(raw, &r) == nil && r.Source != "" {
			return append([]string{path.Base(r.Source), "taken " + display.Time(r.TakenAt), countItems(r.After.Items),
				countItems(r.Carried.Mail+r.NewerMail) + " newer than the backup"}, r.Warnings...)
		}
	}
	return nil
}

func countItems(n int64) string {
	return humanize.Comma(n) + " " + display.Agree(n, "item", "items")
}
