package health

import "time"

// A backlog is growing if it has largeBacklog entries, or at least smallBacklog and twice
// as many as a day before.
const (
	largeBacklog = 100
	smallBacklog = 20
)

// BacklogCount is an earlier count of the entries that wait for the operator.
type BacklogCount struct {
	N     int64     `json:"n"`
	Since time.Time `json:"since,omitzero"` // when the count first differed from N
}

// Observe compares b with the current count n. A day after the count has changed, the
// current count becomes the new baseline.
func (b BacklogCount) Observe(n int64, at time.Time) (next BacklogCount, growing bool) {
	expired := b.Since.After(at) || at.Sub(b.Since) >= 24*time.Hour // true for the zero time
	baselineValid := !expired || b.Since.IsZero()
	doubled := baselineValid && n >= smallBacklog && n >= 2*b.N
	growing = doubled || n >= largeBacklog
	switch {
	case n != b.N && b.Since.IsZero():
		b.Since = at
	case !b.Since.IsZero() && expired:
		b = BacklogCount{N: n}
	}
	return b, growing
}
