package drill

// Span is the former name of [FormatSeconds].
//
// Deprecated: Use FormatSeconds.
func Span(seconds float64) string { return FormatSeconds(seconds) }
