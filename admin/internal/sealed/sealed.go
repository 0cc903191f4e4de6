// Package sealed limits who can implement an interface, so that the interface can gain
// methods without breaking other programs.
package sealed

// Interface is implemented only by types that embed a [Marker], or another implementation.
type Interface interface{ sealed() }

// Marker implements [Interface].
type Marker struct{}

func (Marker) sealed() {}
