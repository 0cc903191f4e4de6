package jobs

import (
	"time"

	"github.com/robfig/cron/v3"
)

// calendar is a cron schedule in a time zone. A time that a daylight-saving change
// skips is due at the change. A time that it repeats is due the first time only,
// unless the schedule covers every hour.
//
// The cron library would miss the former and run the latter twice, so spec only sees
// local clock readings expressed as UTC.
type calendar struct {
	spec *cron.SpecSchedule
	zone *time.Location
}

const everyHour = 1<<24 - 1 // bits of cron.SpecSchedule.Hour

// Next returns the first scheduled time after t, or zero if none is within five years.
func (c calendar) Next(t time.Time) time.Time {
	next := t
	for reading := t.Add(c.offsetAt(t)); !next.After(t); next = c.firstReaches(reading) {
		if reading = c.spec.Next(reading); reading.IsZero() {
			return reading
		}
	}
	if c.spec.Hour&everyHour == everyHour {
		offset := c.offsetAt(t.Add(24 * time.Hour))
		repeat := c.spec.Next(t.Add(offset)).Add(-offset)
		if repeat.After(t) && repeat.Before(next) && c.offsetAt(repeat) == offset {
			next = repeat
		}
	}
	return next.In(t.Location())
}

// firstReaches returns when the zone's clock first shows the reading or a later one.
func (c calendar) firstReaches(reading time.Time) time.Time {
	unchanged := reading.Add(-c.offsetAt(reading.Add(-24 * time.Hour)))
	offset := c.offsetAt(unchanged)
	if at := reading.Add(-offset); c.offsetAt(at) == offset {
		return at
	}
	change, _ := unchanged.In(c.zone).ZoneBounds() // the reading was skipped
	return change
}

func (c calendar) offsetAt(at time.Time) time.Duration {
	_, seconds := at.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}
