package backup

import (
	"crypto/sha256"
	"encoding/binary"
	"reflect"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// CheckCache has what a restore or its preview has already checked, so that a backup is verified
// again only if the file has changed. The zero value is ready to use.
type CheckCache struct {
	report Report // of the last backup
	// validRecords has the hashes of signed records. A store shares most of them with its backup.
	validRecords sync.Map
}

// Remember records the result of verifying a backup.
func (c *CheckCache) Remember(r Report) { c.report = r }

// covers reports whether an unfinished verification has found the bytes and the manifest of a
// backup that is known to be good.
func (c *CheckCache) covers(r Report) bool {
	if c == nil || !c.report.Good || r.Fault() != "" {
		return false
	}
	return r.SHA256 == c.report.SHA256 && reflect.DeepEqual(r.Receipt, c.report.Receipt)
}

// checkBatch returns the result of checkRecord for each record, without verifying those that are
// known to be valid. It is safe for concurrent use.
func (c *CheckCache) checkBatch(records []store.Signed) []error {
	faults := make([]error, len(records))
	var rotations wire.RotationBatch
	var unknown []int
	for i, s := range records {
		if !c.isValid(s) {
			faults[i] = checkRecordWith(s, rotations.Parse)
			unknown = append(unknown, i)
		}
	}
	verified := rotations.Verify()
	for _, i := range unknown {
		if !verified {
			faults[i] = checkRecord(records[i])
		}
		if faults[i] == nil && c != nil {
			c.validRecords.Store(hashRecord(records[i]), true)
		}
	}
	return faults
}

// CheckRecord verifies a signed record, unless it is known to be valid.
func (c *CheckCache) CheckRecord(s store.Signed) error { return c.checkBatch([]store.Signed{s})[0] }

func (c *CheckCache) isValid(s store.Signed) bool {
	if c == nil {
		return false
	}
	_, known := c.validRecords.Load(hashRecord(s))
	return known
}

// hashRecord hashes every field of s.
func hashRecord(s store.Signed) [sha256.Size]byte {
	b := make([]byte, 0, 1024)
	b = binary.AppendVarint(b, s.At.UnixMilli())
	for _, field := range [][]byte{[]byte(s.What), []byte(s.Name), []byte(s.Sig), s.Record, s.Host[:], s.New[:]} {
		b = binary.AppendVarint(b, int64(len(field)))
		b = append(b, field...)
	}
	for _, key := range s.Signers {
		b = append(b, key[:]...)
	}
	return sha256.Sum256(b)
}
