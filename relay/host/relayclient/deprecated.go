package relayclient

// ErrBadAnswer is the former name of [ErrBadResponse].
//
// Deprecated: Use [ErrBadResponse].
var ErrBadAnswer = ErrBadResponse
