package evidence

// Ahead is the former name of [MaxAhead].
//
// Deprecated: Use [MaxAhead].
const Ahead = MaxAhead

// Keeper is the former name of [Maintainer].
//
// Deprecated: Use [Maintainer].
type Keeper = Maintainer

// Projectable is the former name of [CheckProjectable].
//
// Deprecated: Use [CheckProjectable].
func Projectable(e Event) error { return CheckProjectable(e) }
