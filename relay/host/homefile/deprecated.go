package homefile

// Make is the former name of [Create].
//
// Deprecated: Use [Create].
func Make(path string, data []byte) error { return Create(path, data) }
