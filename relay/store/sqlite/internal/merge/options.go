package merge

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/salvage"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures [Run].
type Options struct {
	Epoch string    // the new epoch
	At    time.Time // the time of the restore
	// Now returns the time for the heartbeat. It is called last, so that the next start sees
	// a fresh heartbeat however long the restore took. If nil, At is used.
	Now     func() time.Time
	Consume string // a path restored through MBX_RELAY_RESTORE_FROM, or ""
	// Access lists the revocation records to merge as well as the current store, oldest first.
	// Each may be older or newer than the backup and the current store.
	Access []revocation.Record
	// Salvage takes the place of a current store that is damaged. The caller closes it.
	Salvage *salvage.DB
	// Key, if set, becomes the key of a backup that has another. The caller has
	// established that the backup's key is an earlier key of the same relay.
	Key wire.PrivateKey
	// KeepsInvites, if set, is called after a merge without losses. If it returns true, the open invites
	// for several uses stay open if Access has their state. Otherwise only an intact current store keeps any.
	KeepsInvites func(Result) bool
	// Finish, if set, is called inside the transaction and returns the "restore" log entry.
	Finish func(Result) ([]byte, error)
	// Alert, if set, is called after Finish and returns the alert for the operator.
	Alert func(Result) store.Alert
	// Evidence, if set, returns the evidence event that records the restore.
	Evidence func(wire.PublicKey, Result) (store.Evidence, error)
	// EvidenceIfOn writes that event only if the merged store records evidence.
	EvidenceIfOn bool
	// Disposable allows Run to commit first and then check the result on two cores.
	// The caller must discard the file after any error.
	Disposable bool
	// MaxMailBytes limits how much the current store's queued mail may enlarge the file. Beyond
	// that, the merge fails with store.ErrFull. 0 means no limit.
	MaxMailBytes int64
	// WithoutMail only counts that mail, in Result.NewerMail.
	WithoutMail bool
	// OffsiteMail, if set, reads the waiting mail in a bucket. What exceeds
	// MaxMailBytes is reported as a loss, and fails nothing.
	OffsiteMail OffsiteMail
	// VerifiedSchema, if set, is the schema that the file had when it was verified, before
	// sqlite.MigrateVerified. The check of the result then omits the dedup tables.
	VerifiedSchema int
}

// recordRestore writes the log entry, the alert and the evidence of a restore.
func (o Options) recordRestore(t *tables.Tx, result Result) error {
	if o.Finish != nil {
		receipt, err := o.Finish(result)
		if err != nil {
			return err
		}
		if err := t.AppendLog(o.At, "restore", receipt); err != nil {
			return err
		}
	}
	if o.Alert != nil {
		if err := t.AddAlert(o.Alert(result)); err != nil {
			return err
		}
	}
	if o.Evidence == nil {
		return nil
	}
	if o.EvidenceIfOn {
		if err := t.FlushCounters(); err != nil { // RecordsEvidence reads a total
			return err
		}
		if on, err := t.RecordsEvidence(); err != nil || !on {
			return err
		}
	}
	in, err := t.Info()
	if err != nil {
		return err
	}
	e, err := o.Evidence(in.RelayKey, result)
	if err != nil {
		return err
	}
	return t.AddEvidence(e)
}
