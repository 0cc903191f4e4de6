package config

import (
	"cmp"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/util/input"
)

const (
	maxSeparators = 20_000
	maxValues     = 10_000 // with aliases expanded
)

// checkSeparators limits the values in a YAML or JSON document before it is parsed.
// The parser allocates hundreds of bytes for each.
func checkSeparators(text []byte) error {
	n := 0
	for i, c := range text {
		startsEntry := c == '-' && i+1 < len(text) && isBlankOrNonASCII(rune(text[i+1]))
		if startsEntry || strings.IndexByte("\n,:?[{", c) >= 0 {
			n++
		}
	}
	if n > maxSeparators {
		return &input.FieldError{Line: 1, Text: fmt.Sprintf("the document has more than %d lines and separators: check that it is the right file", maxSeparators)}
	}
	return nil
}

// expansion measures a document with its aliases and merge keys expanded.
type expansion struct{ values, bytes int }

// add adds n and its children, and fails as soon as a limit is exceeded.
func (e *expansion) add(n *yaml.Node) error {
	value := cmp.Or(n.Alias, n)
	e.values, e.bytes = e.values+1, e.bytes+len(value.Value)
	if e.values > maxValues || e.bytes > maxSettingsFile {
		return errorAt(n, fmt.Sprintf("the document exceeds %d values or %d MiB with its aliases expanded: remove aliases or entries", maxValues, maxSettingsFile>>20))
	}
	keys := map[string]int{}
	for i, child := range value.Content {
		if value.Kind == yaml.MappingNode && i%2 == 0 {
			e.values += keys[child.Value] // the library builds an error for each pair of equal keys
			keys[child.Value]++
		}
		if err := e.add(child); err != nil {
			return err
		}
	}
	return nil
}
