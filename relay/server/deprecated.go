package server

// Answer is the former name of [CompletedRequest].
//
// Deprecated: Use [CompletedRequest].
type Answer = CompletedRequest

// Times is the former name of [Timeouts].
//
// Deprecated: Use [Timeouts].
type Times = Timeouts

// Say is the former name of [Front.SetReason].
//
// Deprecated: Use [Front.SetReason].
func (f *Front) Say(reason string) { f.SetReason(reason) }
