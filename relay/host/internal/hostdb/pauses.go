package hostdb

import (
	"errors"
	"fmt"
	"slices"
)

// Pause is the state of a host that a relay has reported as stolen. It belongs to the pairing, so a
// rotation does not end it.
type Pause struct {
	Reports []int64 `json:"reports"` // the revocation times in the relay's reports

	// These describe the host's request to end the pairing, which waits for the end of the pause.
	LeftAt    int64  `json:"left_at,omitzero"`
	LeftEvent string `json:"left_event,omitempty"` // for the audit log
}

// maxReports limits Pause.Reports. A truthful relay has at most one for each key that a host asks about.
const maxReports = 1 + maxFormerKeys

// AddReport adds a report's time, unless the pause has it or is full.
func (p *Pause) AddReport(revokedAt int64) {
	if len(p.Reports) < maxReports && !slices.Contains(p.Reports, revokedAt) {
		p.Reports = append(p.Reports, revokedAt)
	}
}

// SQL about paused peers.
const (
	pauseName = "'" + pausedFact + "' || fold || ' ' || paired_at" // for a row of peers
	isPaused  = "EXISTS (SELECT 1 FROM facts f WHERE f.name = " + pauseName + ")"

	// notPaused is true of a row of any table with the column fold.
	notPaused = "fold NOT IN (SELECT fold FROM facts f CROSS JOIN peers WHERE f.name GLOB '" + pausedFact + "*' AND f.name = " + pauseName + ")"
)

// IsPaused reports whether a host is paired and paused.
func IsPaused(t *Tx, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM peers WHERE fold = ? AND "+isPaused, hostID)
}

// LoadPause returns a host's pause, if it has one.
func LoadPause(t *Tx, k KnownHost) (p Pause, paused bool, err error) {
	p, err = t.loadJSON(pausedFact+k.pairingID(), func(p Pause) bool { return len(p.Reports) > 0 })
	if errors.Is(err, errMalformedFact) {
		return Pause{}, true, nil
	}
	return p, len(p.Reports) > 0, err
}

// Save stores p as a host's pause.
func (p Pause) Save(t *Tx, k KnownHost) error { return t.saveJSON(pausedFact+k.pairingID(), p) }

// PausedHosts returns those of KnownHosts that are paused.
func PausedHosts(t *Tx) ([]KnownHost, error) {
	pairingIDs, err := factSuffixes(t, pausedFact)
	if err != nil || len(pairingIDs) == 0 {
		return nil, err
	}
	hosts, err := KnownHosts(t)
	return slices.DeleteFunc(hosts, func(k KnownHost) bool { return !slices.Contains(pairingIDs, k.pairingID()) }), err
}

func resumedName(k KnownHost, revokedAt int64) string {
	return fmt.Sprint(resumedFact, k.HostID(), " ", revokedAt)
}

// WasResumed reports whether the owner has ended a pause that this report had caused.
func WasResumed(t *Tx, k KnownHost, revokedAt int64) (bool, error) {
	return hasFact(t, resumedName(k, revokedAt))
}

// End ends a host's pause, and offers its mail again. It returns the number of those messages.
func (p Pause) End(t *Tx, k KnownHost) (released int64, err error) {
	for _, revokedAt := range p.Reports {
		if err := SetFact(t, resumedName(k, revokedAt), ""); err != nil {
			return 0, err
		}
	}
	if err := deleteFact(t, pausedFact+k.pairingID()); err != nil {
		return 0, err
	}
	if k.IsPeer() {
		// The pause must not count towards OutboxLife, and the revocation may have been as wrong as the theft.
		const restart = " SET queued_at = ?2, next_at = ?2, attempts = 0, faults = 0, fault = '', error = '' WHERE fold = ?1"
		errQueues := t.execAll([]string{"UPDATE outbox" + restart, "UPDATE receipts_out" + restart}, k.HostID(), t.Now)
		if err := errors.Join(errQueues, deleteFact(t, revokedFact+k.HostID())); err != nil {
			return 0, err
		}
	}
	return releasePaused(t, k)
}
