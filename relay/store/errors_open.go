package store

import (
	"errors"
	"fmt"
)

// Errors from opening or reading a store of either backend. Test for them with errors.Is.
var (
	ErrOtherKey    = errors.New("the store belongs to another relay key")
	ErrNewerSchema = errors.New("the store was written by a newer agentmbx")
	ErrNoStore     = errors.New("there is no store")
	// ErrDamaged means that the stored data contradicts itself.
	ErrDamaged = errors.New("is damaged; restore a backup")
)

// Errors from opening a SQLite file, such as a store or a backup.
var (
	ErrNotAStore = errors.New("not an agentmbx relay store")
	ErrNotAtRest = errors.New("not a self-contained database file")
	ErrBusy      = errors.New("another program has locked it for writing")

	// ErrOtherProgram is an ErrNotAStore for a valid database. A damaged header may also cause it.
	ErrOtherProgram = fmt.Errorf("%w: it is another program's database", ErrNotAStore)
	// ErrNeedsImport is an ErrNotAStore for the store of a TypeScript relay, or its backup.
	ErrNeedsImport = fmt.Errorf("%w: it belongs to a TypeScript AgentMBX relay", ErrNotAStore)
)

// Errors from importing the store of a TypeScript relay.
var (
	// ErrNotImportable means that a file is not an intact store of a TypeScript relay.
	ErrNotImportable = errors.New("not a relay store that can be imported")
	ErrInUse         = errors.New("the store is in use")
)
