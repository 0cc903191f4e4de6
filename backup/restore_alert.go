package backup

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// alertRestored is the kind of alert that a restore causes.
const alertRestored = "restored"

// restoreAlert reports the restore to the operator.
func (w *restoreJob) restoreAlert(c sqlite.Carried) store.Alert {
	merged := "nothing was merged"
	switch {
	case w.current.isIntact() || w.current.salvage != nil:
		from := "the replaced store"
		if w.current.salvage != nil {
			from = "the readable rows of the damaged store"
		}
		if len(w.accessRecords) > 0 {
			from += " and the revocation record"
		}
		merged = fmt.Sprintf("merged from %s: %d revocations, %d denials, %d held items, %d alerts and %d alert deliveries",
			from, c.Revocations, c.Denials, c.Held, c.Alerts, c.Deliveries)
	case len(w.accessRecords) > 0:
		merged = fmt.Sprintf("merged from the revocation record: %d revocations, %d denials and %d rotations", c.Revocations, c.Denials, c.Rotations)
	}
	text := fmt.Sprintf("restored from a backup of %s, %s old; the new epoch is %s; %s",
		wire.FormatTime(w.receipt.TakenAt), max(time.Duration(w.receipt.AgeSeconds)*time.Second, 0), w.receipt.To, merged)
	return store.Alert{At: w.startedAt, Kind: alertRestored, Text: strings.Join(append([]string{text}, w.callerWarnings...), "; ")}
}
