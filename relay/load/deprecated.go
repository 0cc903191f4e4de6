package load

// AskError is the former name of [ConfigError].
//
// Deprecated: Use [ConfigError].
type AskError = ConfigError

// FaultBadAnswer is the former name of [FaultBadResponse].
//
// Deprecated: Use [FaultBadResponse].
const FaultBadAnswer = FaultBadResponse

// FaultUnasked is the former name of [FaultFalseDuplicate].
//
// Deprecated: Use [FaultFalseDuplicate].
const FaultUnasked = FaultFalseDuplicate
