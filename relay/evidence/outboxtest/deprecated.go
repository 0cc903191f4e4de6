package outboxtest

// Told is the former name of [TouchProducers].
//
// Deprecated: Use [TouchProducers].
type Told = TouchProducers
