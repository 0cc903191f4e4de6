package wire

import (
	"strings"
	"time"
)

// Limits on jobs, the temporary hosts that use a job link.
const (
	MaxJobLife     = 24 * time.Hour // from a job's enrolment or pairing to its deadline
	MaxJobLinkLife = 365 * 24 * time.Hour
)

// JobPrefix starts the name of every job.
const JobPrefix = "job-"

// JobName returns the name of the job with a key. A job therefore cannot choose its name, and
// a name and a key are enough to recognise one.
func JobName(key PublicKey) string { return JobPrefix + key.Fingerprint() }

// IsJob reports whether a host is a job.
func IsJob(name string, key PublicKey) bool {
	hasPrefix := len(name) > len(JobPrefix) && strings.EqualFold(name[:len(JobPrefix)], JobPrefix)
	return hasPrefix && strings.EqualFold(name, JobName(key))
}

// JobInvite is a relay's response to a host that asks whether jobs can enrol with an invite.
type JobInvite struct {
	Expires int64 `json:"expires_ms,omitzero"` // 0 if the relay requires no invite
}
