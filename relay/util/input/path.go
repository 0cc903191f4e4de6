package input

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// pathMistakes are texts that would be valid paths, but are rarely meant as one.
var pathMistakes = []struct {
	pattern func() *regexp.Regexp
	err     string
}{
	{lazyregexp.New(`^$`), "expected a path"},
	{lazyregexp.New(`AGE-SECRET-KEY-|PRIVATE KEY-`), "expected the path of a file, not the key itself"},
	{lazyregexp.New(`^[A-Za-z]:\\|^\\\\|^[\w.-]+@[\w.-]+:|^[\w.-]+:/[^/]`), "expected a local path, not a Windows or remote one"},
	{lazyregexp.New(`^[A-Za-z][A-Za-z0-9+]*://`), "expected a local path, not a URL"},
	{lazyregexp.New(`^[~$]|^%\w+%|\$[{(]`), "expected the full path: only ~/ and $HOME/ are expanded"},
	{lazyregexp.New(`^["'“‘]|["”]$`), "expected a path without an unmatched quote"},
	{lazyregexp.New(`\s#(\s|$|[^\d./][^./]*$)`), "expected a path without a comment after it"},
	{lazyregexp.New(`\p{Cc}`), "expected a path without control characters"},
}

// Path applies [Trim] to a path and expands a leading ~ or $HOME. If s literally
// names a file or a directory that is not empty, Path returns it unchanged, so data
// stored under a mistyped name stays reachable.
func Path(s string) (string, error) {
	clean := Trim(s)
	if len(clean) > 4096 { // file errors would repeat it
		return "", errors.New("expected a path of at most 4096 bytes")
	}
	if clean != s && inUse(s) {
		return s, nil
	}
	if first, rest, _ := strings.Cut(clean, "/"); first == "~" || first == "$HOME" || first == "${HOME}" {
		if inUse(clean) {
			return clean, nil
		}
		home, err := os.UserHomeDir()
		if err != nil {
			return "", errors.New("expected the full path: HOME is not set")
		}
		clean = filepath.Clean(home) + "/" + rest
	}
	for _, m := range pathMistakes {
		if !m.pattern().MatchString(clean) {
			continue
		}
		if _, err := os.Lstat(clean); err != nil && m.pattern().MatchString(missingPart(clean)) {
			return "", errors.New(m.err)
		}
	}
	return clean, nil
}

// missingPart returns the last element of an absolute path whose parent exists, and
// otherwise the whole path. An existing parent is no mistake, whatever its name.
func missingPart(path string) string {
	if _, err := os.Stat(filepath.Dir(path)); err == nil && filepath.IsAbs(path) {
		return "/" + filepath.Base(path)
	}
	return path
}

func inUse(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return err == nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return true
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err != io.EOF
}
