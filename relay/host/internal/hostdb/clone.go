package hostdb

import "time"

// CloneMemory is how long a single gap is remembered.
const CloneMemory = 30 * 24 * time.Hour

// Fetched is what a home knows about the acks of its key at a relay. A gap is an ack beyond
// Seq: another copy of the home sent it, or this one did before host.db was restored.
type Fetched struct {
	RelayKey, HostKey, Epoch string

	// Seq is the highest sequence number that this home has stored or accounted for. Unlike
	// Relay.Position, it does not go back to 0 when the queue is read again.
	Seq int64

	GapAt  int64 // when the last gap was found, or 0
	Cloned bool  // one restore cannot explain the gaps
}

// LoadFetched returns the stored Fetched, or the zero value if there is none.
func LoadFetched(t *Tx) (Fetched, error) { return t.loadJSON[Fetched](fetchedFact, nil) }

// UpdateFetched applies change to the stored Fetched.
func UpdateFetched(t *Tx, change func(f *Fetched) error) error {
	f, err := LoadFetched(t)
	if err == nil {
		err = change(&f)
	}
	if err != nil {
		return err
	}
	return t.saveJSON(fetchedFact, f)
}

// HasRecentGap reports whether a gap was found within CloneMemory before now.
func (f Fetched) HasRecentGap(now int64) bool {
	return f.GapAt != 0 && now-f.GapAt < CloneMemory.Milliseconds()
}
