// Package lazyregexp compiles regular expressions on first use, so that a package-level
// pattern does not slow down the start of every command.
package lazyregexp

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

// inTest avoids testing.Testing, which would link the testing package into the program.
var inTest = len(os.Args) > 0 && strings.HasSuffix(os.Args[0], ".test")

// New returns a function that compiles expr once, and panics if it is invalid. The function
// is safe for concurrent use.
//
// In a test binary New compiles expr at once, so an invalid pattern fails the tests even
// if none of them uses it.
func New(expr string) func() *regexp.Regexp {
	compile := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
	if inTest {
		compile()
	}
	return compile
}
