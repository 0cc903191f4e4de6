package delivery

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Courier is the former name of [Dispatcher].
//
// Deprecated: Use [Dispatcher].
type Courier = Dispatcher

// Doubtful is the former name of [MaybeSent].
//
// Deprecated: Use [MaybeSent].
const Doubtful = MaybeSent

// Partly is the former name of [PartlySent].
//
// Deprecated: Use [PartlySent].
const Partly = PartlySent

// Copied is the former name of [MarkStoreReplaced].
//
// Deprecated: Use [MarkStoreReplaced].
func Copied(tx store.Tx, at time.Time) error { return MarkStoreReplaced(tx, at) }
