package backup

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// checkResults has what a [Restorer] has already checked. A nil one remembers nothing.
type checkResults struct {
	report Report // of the last backup
	// validRecords has the hashes of signed records. A store shares most of them with its backup.
	validRecords sync.Map
}

// covers reports whether an unfinished verification has found the bytes and the manifest of a
// backup that is known to be good.
func (c *checkResults) covers(r Report) bool {
	if c == nil || !c.report.Good || r.Fault() != "" {
		return false
	}
	return r.SHA256 == c.report.SHA256 && reflect.DeepEqual(r.Receipt, c.report.Receipt)
}

// checkRecord is like the function checkRecord, but verifies equal records only once. It is safe
// for concurrent use.
func (c *checkResults) checkRecord(s sqlite.Signed) error {
	if c == nil {
		return checkRecord(s)
	}
	id := hashRecord(s)
	if _, known := c.validRecords.Load(id); known {
		return nil
	}
	if err := checkRecord(s); err != nil {
		return err
	}
	c.validRecords.Store(id, true)
	return nil
}

// hashRecord hashes every field of s.
func hashRecord(s sqlite.Signed) [sha256.Size]byte {
	fields := fmt.Appendf(nil, "%q %v %v %q %q %d %v ", s.What, s.Host, s.Signers, s.Name, s.Sig, s.At.UnixMilli(), s.New)
	return sha256.Sum256(append(fields, s.Record...))
}
