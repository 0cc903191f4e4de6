package owner

// Whose is the former name of [Describe].
//
// Deprecated: Use [Describe].
func Whose(path string) string { return Describe(path) }
