package backup

import (
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Check is the result of one step of a verification.
type Check struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	Text string `json:"text"` // description of the result
}

// Names of the checks, in the order they run. Verification stops at a failure that
// makes the rest of the file unreadable.
const (
	CheckFile      = "file"      // a regular, non-empty file that is not a live database
	CheckManifest  = "receipt"   // the manifest, if there is one, is readable
	CheckSHA256    = "sha256"    // the size and hash match the manifest
	CheckDecrypt   = "decrypt"   // an encrypted backup decrypts and decompresses
	CheckStore     = "store"     // it is a relay store with a known schema
	CheckChecksum  = "checksum"  // the checksum inside the file matches
	CheckKey       = "relay key" // it belongs to the expected relay
	CheckFacts     = "facts"     // epoch, schema and counts match the manifest
	CheckIntegrity = "integrity" // SQLite's integrity check passes, and counters match full counts
	CheckItems     = "items"     // every item matches its hash
	CheckRecords   = "records"   // every signed record verifies
	CheckTimes     = "times"     // all times are in the years 1970 to 9999
	CheckDate      = "date"      // reports the backup's age; never fails
)

// Report is the result of [Verify]. Good is set if the verification finished and every
// check passed.
type Report struct {
	File      string           `json:"file"`
	Good      bool             `json:"good"`
	Encrypted bool             `json:"encrypted,omitempty"`
	Unopened  bool             `json:"unopened,omitempty"` // encrypted to other identities, so the content was not checked
	Checks    []Check          `json:"checks"`
	Info      store.Info       `json:"-"`
	Totals    store.Totals     `json:"totals"`
	Rows      map[string]int64 `json:"rows,omitempty"`
	Bytes     int64            `json:"bytes"`
	SHA256    string           `json:"sha256"` // of the file as stored
	Contents  string           `json:"contents_sha256,omitempty"`
	Read      sqlite.Contents  `json:"-"`                 // row counts and digests of the content, by part
	Receipt   *Manifest        `json:"receipt,omitempty"` // the backup's manifest, if any
	// MarkCleared is set by the caller that removed an earlier failure mark.
	MarkCleared bool `json:"mark_cleared,omitempty"`
	// Inconclusive lists the failed checks that found no fault in the backup's bytes.
	Inconclusive []Check `json:"inconclusive,omitempty"`
}

// TakenAt returns when the backup was taken: the later of the manifest's time and the
// backup's last heartbeat. Without a manifest it may be too early, if no relay was
// serving the store at the time.
func (r Report) TakenAt() time.Time {
	if r.Receipt != nil && r.Receipt.At.After(r.Info.Heartbeat) {
		return r.Receipt.At
	}
	return r.Info.Heartbeat
}

// PlainBytesInManifest returns the manifest's PlainBytes, or 0 without a manifest.
func (r Report) PlainBytesInManifest() int64 {
	if r.Receipt == nil {
		return 0
	}
	return r.Receipt.PlainBytes
}

// Fault describes the first failed check, or returns "" if there is none.
func (r Report) Fault() string {
	for _, c := range r.Checks {
		if !c.OK {
			return c.Name + ": " + c.Text
		}
	}
	return ""
}

// Damage returns the first failed check that shows the file itself to be damaged, or
// "". A wrong key or identity is not damage, and neither is an inconclusive check.
func (r Report) Damage() string {
	excused := map[string]bool{CheckKey: true, CheckDecrypt: r.Unopened}
	for _, c := range r.Checks {
		if !c.OK && !excused[c.Name] && !slices.Contains(r.Inconclusive, c) {
			return c.Name + ": " + c.Text
		}
	}
	return ""
}

// Err returns nil for a good backup, and otherwise an [ErrBad] that describes the
// fault.
func (r Report) Err() error {
	if r.Good {
		return nil
	}
	if r.onlyUnopened() {
		return &otherIdentityError{r.File}
	}
	if r.isInconclusive() {
		return inconclusiveError{fmt.Errorf("%s %w: %s", r.File, ErrUnchecked, r.Fault())}
	}
	return fmt.Errorf("%s: %w: %s", r.File, ErrBad, r.Fault())
}

func (r Report) isInconclusive() bool { return len(r.Inconclusive) > 0 && r.Damage() == "" }

// inconclusiveError is an ErrUnchecked that also matches ErrBad, as released callers and
// exit codes expect of a file that cannot be restored.
type inconclusiveError struct{ error }

func (e inconclusiveError) Unwrap() []error { return []error{e.error, ErrBad} }

// Verdict summarises the report in one line.
func (r Report) Verdict() string {
	switch {
	case r.Good:
		return "a good backup"
	case r.onlyUnopened():
		return "cannot be decrypted with these identities, so its contents were not checked"
	case r.isInconclusive():
		return "could not be checked"
	case r.Fault() != "":
		return "NOT a good backup"
	}
	return "not verified: it is encrypted"
}

// onlyUnopened reports whether the only failure is that the given identities do not
// decrypt the backup.
func (r Report) onlyUnopened() bool {
	failed := slices.DeleteFunc(slices.Clone(r.Checks), func(c Check) bool { return c.OK })
	return r.Unopened && len(failed) == 1
}
