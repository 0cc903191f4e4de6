package jobs

import "github.com/agentmbx/agentmbx/relay/store"

// JumpOver is the former name of [ClockJumpThreshold].
//
// Deprecated: Use ClockJumpThreshold.
const JumpOver = ClockJumpThreshold

// Want is the former name of [MarkDue].
//
// Deprecated: Use MarkDue.
func Want(tx store.Tx, job, why string) error { return MarkDue(tx, job, why) }
