package wire

import "strings"

// HeaderVersion is the unsigned header in which a host states the version of its program.
const HeaderVersion = "x-mbx-version"

const (
	maxVersionBytes   = 32
	versionCharacters = "0123456789.+-ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
)

// ValidVersion reports whether text may be the value of [HeaderVersion].
func ValidVersion(text string) bool {
	return text != "" && len(text) <= maxVersionBytes && strings.Trim(text, versionCharacters) == ""
}

// ShortVersion returns the longest start of version that is valid, or "" if there is none.
func ShortVersion(version string) string {
	valid := len(version) - len(strings.TrimLeft(version, versionCharacters))
	return version[:min(valid, maxVersionBytes)]
}
