package revocation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Merge merges records, oldest first, into an open store as a restore would. It returns how many
// of their entries the store lacked, and changes nothing if none.
func Merge(ctx context.Context, tx store.Tx, records []Record, at time.Time) (lacked int, warnings []string, err error) {
	if err := ValidateAll(records); err != nil {
		return 0, nil, err
	}
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	m, err := NewMerger(Options{Tx: tables.TxOf(tx), At: at, Records: records, Warn: warn})
	if err != nil {
		return 0, nil, err
	}
	for _, rec := range records {
		lacked += m.own.Lacks(rec, at)
	}
	if lacked == 0 {
		return 0, nil, nil
	}
	for _, step := range slices.Concat(m.EntrySteps(), m.HoldSteps(), m.RemovalSteps(), m.LogSteps(), m.IndexSteps()) {
		if err := ctx.Err(); err != nil {
			return lacked, warnings, err
		}
		if err := step.Run(); err != nil {
			return lacked, warnings, err
		}
	}
	_, err = m.SettleInvites(false) // the store went back in time, and nothing has reviewed the records
	return lacked, warnings, err
}

// Options configures a [Merger].
type Options struct {
	Tx      *tables.Tx // of the store to merge into, which in a restore is the backup
	At      time.Time
	Records []Record // oldest first
	Warn    func(format string, args ...any)

	// Only a restore sets the remaining fields.

	IsRestore bool
	Epoch     string         // of the restored store
	BackupKey wire.PublicKey // the backup's key, if a rekey has replaced it
	Replaced  *ReplacedStore // nil if there is none
}

// ReplacedStore describes the store that a restore replaces.
type ReplacedStore struct {
	Record      Record
	Descends    bool // it is a continuation of the backup
	Salvaged    bool // it is damaged, so a row may be missing or out of date
	LostDenials bool // rows of its deny table are missing
	LostHosts   bool // enrolments or rotations are missing
}

// Counts says how much a [Merger] has added to the store.
type Counts struct {
	Revocations, Rotations, Denials, DenyLists int
	// Held and Discarded count the items that are held because an operator had held them, or
	// had discarded them.
	Held, Discarded int
}

// A Merger merges revocation records into a store. Run its steps in this order: EntrySteps,
// HoldSteps, RemovalSteps, LogSteps, IndexSteps. Then call SettleInvites.
type Merger struct {
	Options
	Counts Counts

	own     Record                       // of Tx before the merge
	retired map[wire.PublicKey]Enrolment // keys that a rotation in a source revoked
}

// NewMerger reads the record of the store to merge into.
func NewMerger(o Options) (*Merger, error) {
	own, err := Read(o.Tx.Reader)
	if err != nil {
		return nil, err
	}
	return &Merger{Options: o, own: own, retired: map[wire.PublicKey]Enrolment{}}, nil
}

// sources returns the records, followed by the replaced store's.
func (m *Merger) sources() []Record {
	if m.Replaced == nil {
		return m.Records
	}
	return append(slices.Clone(m.Records), m.Replaced.Record)
}

// A Step merges one kind of data.
type Step struct {
	What  string
	Merge func() error
}

// Run runs the step, and names it in any error.
func (s Step) Run() error {
	if err := s.Merge(); err != nil {
		return fmt.Errorf("merge %s: %w", s.What, err)
	}
	return nil
}

// EntrySteps store the entries of the records. A host must be revoked before its name is
// reused, and rotations must precede the steps that look data up by key.
func (m *Merger) EntrySteps() []Step {
	return []Step{
		{"revocations", m.mergeRevocations},
		{"rotations", m.mergeRotations},
		{"keys of revoked hosts", m.revokeEscapedKeys},
		{"published rotations", m.mergePublishedRotations},
		{"denials", m.mergeDenials},
		{"deny lists", m.mergeDenyLists},
		{"policies", m.mergePolicies},
		{"admin tokens", m.revokeUnconfirmedTokens},
	}
}

// HoldSteps hold the queued items that the merged policies list as held or discarded.
func (m *Merger) HoldSteps() []Step {
	return []Step{{"holds and discards", m.holdWithheldItems}}
}

// RemovalSteps remove the hosts that were forgotten, rejected or purged.
func (m *Merger) RemovalSteps() []Step {
	return []Step{{"forgotten hosts", m.removeForgottenHosts}, {"purged keys", m.repeatPurges}}
}

// LogSteps add the entries that the relay log must not lose.
func (m *Merger) LogSteps() []Step {
	return []Step{{"rekeys", m.logMissingRekeys}}
}

// IndexSteps write the state rows that are derived from the merged policies.
func (m *Merger) IndexSteps() []Step {
	return []Step{{"sign-ins", m.indexSignIns}}
}
