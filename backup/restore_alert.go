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

// alert reports the restore to the operator.
func (w *restoring) alert(c sqlite.Carried) store.Alert {
	merged := "nothing was merged"
	switch {
	case w.current.good() || w.current.salvage != nil:
		from := "the replaced store"
		if w.current.salvage != nil {
			from = "the readable rows of the damaged store"
		}
		if len(w.records) > 0 {
			from += " and the revocation record"
		}
		merged = fmt.Sprintf("merged from %s: %d revocations, %d denials, %d held items, %d alerts and %d alert deliveries",
			from, c.Revocations, c.Denials, c.Held, c.Alerts, c.Deliveries)
	case len(w.records) > 0:
		merged = fmt.Sprintf("merged from the revocation record: %d revocations, %d denials and %d rotations", c.Revocations, c.Denials, c.Rotations)
	}
	text := fmt.Sprintf("restored from a backup of %s, %s old; the new epoch is %s; %s",
		wire.FormatTime(w.r.TakenAt), max(time.Duration(w.r.AgeSeconds)*time.Second, 0), w.r.To, merged)
	return store.Alert{At: w.at, Kind: alertRestored, Text: strings.Join(append([]string{text}, w.notes...), "; ")}
}
