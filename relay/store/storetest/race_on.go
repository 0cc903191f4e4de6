//go:build race

package storetest

// RaceDetector reports whether the race detector is on. It makes a pure Go database ten
// times slower, so long tests use fewer iterations.
const RaceDetector = true
