package watch

// Surface is the former name of [Monitor].
//
// Deprecated: Use [Monitor].
type Surface = Monitor
