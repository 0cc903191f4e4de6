package restore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// alertRestored is the kind of alert that a restore causes.
const alertRestored = "restored"

// restoreAlert reports the restore to the operator.
func (j *job) restoreAlert(c sqlite.MergeResult) store.Alert {
	var sources []string
	switch {
	case j.current.isIntact() || j.current.salvage != nil:
		from := "the replaced store"
		if j.current.salvage != nil {
			from = "the readable rows of the damaged store"
		}
		if len(j.accessRecords) > 0 {
			from += " and the revocation record"
		}
		sources = append(sources, fmt.Sprintf("merged from %s: %s, %s, %s, %s and %s",
			from, display.Plural(c.Revocations, "revocation"), display.Plural(c.Denials, "denial"), display.Plural(c.Held, "held item"), display.Plural(c.Alerts, "alert"), display.PluralOf(c.Deliveries, "alert delivery", "alert deliveries")))
	case len(j.accessRecords) > 0:
		sources = append(sources, fmt.Sprintf("merged from the revocation record: %s, %s and %s", display.Plural(c.Revocations, "revocation"), display.Plural(c.Denials, "denial"), display.Plural(c.Rotations, "rotation")))
	}
	if c.OffsiteMail > 0 {
		sources = append(sources, display.Plural(c.OffsiteMail, "waiting item")+" came from the bucket")
	}
	merged := cmp.Or(strings.Join(sources, "; "), "nothing was merged")
	switch {
	case j.current.exists:
	case j.Database != nil:
		merged = "the database was empty; " + merged
	default:
		merged = "the volume was empty; " + merged
	}
	text := fmt.Sprintf("restored from a backup of %s, %s old; the new epoch is %s; %s",
		wire.FormatTime(j.receipt.TakenAt), max(time.Duration(j.receipt.AgeSeconds)*time.Second, 0), j.receipt.To, merged)
	parts := slices.Concat([]string{text}, j.searchWarnings, j.mailWarnings(c))
	if cutoff := j.findCutoff(c); cutoff != nil {
		parts = append(parts, cutoff.describe())
	}
	if c.Holds != "" {
		parts = append(parts, c.Holds)
	}
	if c.Invites != "" {
		parts = append(parts, c.Invites)
	}
	parts = append(parts, lostHostWarnings(c)...)
	return store.Alert{At: j.startedAt, Kind: alertRestored, Text: strings.Join(parts, "; ")}
}

// newEvent returns the evidence event of a restore.
func newEvent(key wire.PublicKey, r Receipt) (store.Evidence, error) {
	return embedded.NewRelayEvent(key, evidence.RelayRestored, r.At, map[string]any{
		"actor": r.Actor, "sha256": r.SHA256, "taken_at": wire.FormatTime(r.TakenAt), "from_epoch": r.From, "epoch": r.To, "items": r.After.Items, "enrolments": r.After.Enrolments,
	})
}
