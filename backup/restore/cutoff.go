package restore

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Cutoff has the times up to which a recovery has the changes of the lost store. A bucket that was
// full, slow or unreachable looks like that of an idle relay, so a recovery cannot know whether there were later ones.
type Cutoff struct {
	Mail        time.Time `json:"mail"`
	Revocations time.Time `json:"revocations"` // and the other changes in the revocation record
}

func (c Cutoff) describe() string {
	return fmt.Sprintf("mail that was accepted after %s may be missing, and so may revocations and blocks after %s",
		wire.FormatTime(c.Mail), wire.FormatTime(c.Revocations))
}

// findCutoff returns nil unless the bucket was the only source of changes after the backup.
func (j *job) findCutoff(c sqlite.MergeResult) *Cutoff {
	if j.bucket == nil || j.current.isIntact() || j.current.salvage != nil {
		return nil
	}
	inBucket := j.bucket.cutoff()
	if inBucket.Revocations.IsZero() {
		return nil
	}
	cutoff := Cutoff{Mail: j.receipt.TakenAt, Revocations: j.receipt.TakenAt}
	if len(c.Losses) == 0 && inBucket.Mail.After(cutoff.Mail) {
		cutoff.Mail = inBucket.Mail
	}
	if inBucket.Revocations.After(cutoff.Revocations) {
		cutoff.Revocations = inBucket.Revocations
	}
	return &cutoff
}
