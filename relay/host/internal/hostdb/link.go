package hostdb

// Link is what the host has learned about its connection to a relay. It is
// stored because send, doctor and daemon --once run in processes of their own.
type Link struct {
	MaxItemBytes    int64 // the relay's limits; 0 if unknown
	RotationsPerDay int64
	Push, Pull      SizeLimit
	Enrolled        bool   // this host has enrolled in the relay's current store
	BehindSince     int64  // when passes began to leave the relay's queue unfinished; 0 if the last one finished it
	BehindAt        int64  // when BehindSteps was last increased, or else BehindSince
	BehindSteps     int    // how long the host has been behind, in steps of host.behindStep
	Failures        int    // consecutive passes that could not read the queue, up to RepeatedFailures
	PullError       string // set if the session opened and the pull or ack failed
}

// SizeLimit is a request size that was lowered after a failure.
type SizeLimit struct{ Bytes, At int64 }

// IsOlderRelay reports whether the relay is known to lack these extensions, which come together: rotation
// lookups, the rotation limit and max_bytes.
func (l Link) IsOlderRelay() bool { return l.MaxItemBytes > 0 && l.RotationsPerDay == 0 }

// OnlyPullsFail reports whether sessions open, but the queue has repeatedly been unreadable.
func (l Link) OnlyPullsFail() bool { return l.Failures == RepeatedFailures && l.PullError != "" }

const linkColumns = "max_item_bytes, rotations_per_day, push_bytes, push_at, pull_bytes, pull_at, enrolled, behind_since, behind_at, behind_steps, failures, pull_error"

func (l *Link) columns() []any {
	return []any{&l.MaxItemBytes, &l.RotationsPerDay, &l.Push.Bytes, &l.Push.At, &l.Pull.Bytes, &l.Pull.At, &l.Enrolled,
		&l.BehindSince, &l.BehindAt, &l.BehindSteps, &l.Failures, &l.PullError}
}

// LoadLink returns the Link for the relay at url, or the zero value if none is stored.
func LoadLink(t *Tx, url string) (l Link, err error) {
	_, err = t.Get("SELECT "+linkColumns+" FROM links WHERE url = ?", []any{url}, l.columns()...)
	return l, err
}

// ChangeLink applies change to the Link for the relay at url and stores the result.
func ChangeLink(t *Tx, url string, change func(*Link)) error {
	l, err := LoadLink(t, url)
	if err != nil {
		return err
	}
	change(&l)
	return t.Exec("INSERT OR REPLACE INTO links ("+linkColumns+", url) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", append(l.columns(), url)...)
}
