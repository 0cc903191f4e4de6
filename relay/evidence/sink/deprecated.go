package sink

// Looker is the former name of [FenceLookup].
//
// Deprecated: Use [FenceLookup].
type Looker = FenceLookup
