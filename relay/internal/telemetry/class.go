package telemetry

import "strings"

// ClassNames has the name of each Class.
var ClassNames = [...]string{"rate", "quota", "target-unknown", "sender-not-accepted", "conflict", "malformed"}

// Class is the kind of a rejection, and its index in ClassNames.
type Class int

// Classes of rejection.
const (
	ClassRate Class = iota
	ClassQuota
	ClassTargetUnknown
	ClassSenderNotAccepted
	ClassConflict
	ClassMalformed
)

// Reasons for a rejected item. The protocol fixes their text, so parseClass can rely on it.
const (
	ReasonRate              = "rate"
	ReasonQuota             = "quota:" // a prefix
	ReasonTargetUnknown     = "target not enrolled"
	ReasonRecipient         = "recipient host " // a prefix, in v1
	ReasonSenderNotAccepted = "sender not accepted by target"
	ReasonConflict          = "conflict"
)

// parseClass returns the class of a stored rejection, which has only its reason.
func parseClass(reason string) Class {
	switch {
	case reason == ReasonRate:
		return ClassRate
	case strings.HasPrefix(reason, ReasonQuota):
		return ClassQuota
	case reason == ReasonTargetUnknown, strings.HasPrefix(reason, ReasonRecipient):
		return ClassTargetUnknown
	case reason == ReasonSenderNotAccepted:
		return ClassSenderNotAccepted
	case reason == ReasonConflict:
		return ClassConflict
	}
	return ClassMalformed
}
