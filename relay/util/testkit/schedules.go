package testkit

import (
	"fmt"
	"time"
)

var began = time.Now()

// DistantSchedules returns the variables for a relay on the real clock, whose
// default schedules would start a job in any test that runs at their time of day.
// They put the daily backup about 12 hours away, and the weekly drill three days
// after that. Every call returns the same values, so that replicas agree.
func DistantSchedules() []string {
	backup, drill := DistantCron()
	return []string{"MBX_BACKUP_SCHEDULE=" + backup, "MBX_DRILL_SCHEDULE=" + drill}
}

// DistantCron returns the values of the variables in DistantSchedules.
func DistantCron() (backup, drill string) {
	at := began.UTC().Add(12*time.Hour).AddDate(0, 0, 3)
	return fmt.Sprintf("17 %d * * *", at.Hour()), fmt.Sprintf("43 %d * * %d", at.Hour(), at.Weekday())
}
