package revocation

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ValidateAll validates the records that are about to be merged.
func ValidateAll(records []Record) error {
	for i, rec := range records {
		if err := rec.Validate(); err != nil {
			return fmt.Errorf("revocation record %d of %d is malformed: %w; remove it or restore without it", i+1, len(records), err)
		}
	}
	return nil
}

// Validate returns an error if no store could have produced the record.
func (rec Record) Validate() error {
	if rec.V != Version {
		return fmt.Errorf("it has version %d and this binary reads version %d", rec.V, Version)
	}
	for i, e := range rec.Revoked {
		if !e.isValid() {
			return fmt.Errorf("revocation %d has no key or an invalid time", i+1)
		}
	}
	next := map[wire.PublicKey]wire.PublicKey{}
	for i, r := range rec.Rotations {
		if _, twice := next[r.Old]; twice || !r.isValid() {
			return fmt.Errorf("rotation %d is incomplete or repeats a key", i+1)
		}
		next[r.Old] = r.New
	}
	if hasCycle(next) {
		return errors.New("its rotations form a cycle")
	}
	for i, p := range rec.Published {
		if !p.isValid() || p.Publisher.IsZero() {
			return fmt.Errorf("published rotation %d is incomplete", i+1)
		}
	}
	last := int64(0)
	for _, d := range rec.Denials {
		if d.ID <= last || !d.isValid() {
			return fmt.Errorf("denial %d is incomplete or out of order", d.ID)
		}
		last = d.ID
	}
	if rec.LastDenial < last || rec.LastDenial > tables.MaxDenialID {
		return fmt.Errorf("its last denial id, %d, is out of range", rec.LastDenial)
	}
	for i, l := range rec.DenyLists {
		if l.ID == "" || !validTimes(l.IAT, l.Expires) {
			return fmt.Errorf("deny list %d has no id or an invalid time", i+1)
		}
	}
	for i, p := range rec.Policies {
		if !p.isValid() {
			return fmt.Errorf("policy %d has no kind, or an invalid time or value", i+1)
		}
	}
	return nil
}

func (e Enrolment) isValid() bool {
	return !e.Key.IsZero() && validTimes(e.EnrolledAt, e.RevokedAt) && validEnd(e.SessionEnds)
}

func (r Rotation) isValid() bool {
	return !r.Old.IsZero() && !r.New.IsZero() && r.Old != r.New && len(r.Record) > 0 && validTimes(r.At)
}

func (d Denial) isValid() bool {
	hasSubject := d.HostFP != "" || d.ClientID != ""
	return hasSubject && validTimes(d.AddedAt) && validEnd(d.Until)
}

func (p Policy) isValid() bool {
	validValue := p.Value == "" || json.Valid([]byte(p.Value))
	return p.Kind != "" && validTimes(p.ChangedAt) && validValue
}

// validEnd also accepts the zero time, which means no end.
func validEnd(t time.Time) bool { return t.IsZero() || validTimes(t) }

func validTimes(times ...time.Time) bool {
	return !slices.ContainsFunc(times, func(t time.Time) bool { return !tables.TimeInRange(t.UnixMilli()) })
}

func hasCycle(next map[wire.PublicKey]wire.PublicKey) bool {
	reachedFrom := map[wire.PublicKey]wire.PublicKey{}
	for start := range next {
		for key, ok := start, true; ok; key, ok = next[key] {
			if from, seen := reachedFrom[key]; seen && from == start {
				return true
			} else if seen {
				break
			}
			reachedFrom[key] = start
		}
	}
	return false
}
