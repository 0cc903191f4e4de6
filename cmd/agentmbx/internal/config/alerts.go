package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// AlertSettings holds the alert channels and rules, which may contain secrets.
type AlertSettings struct {
	JSON string // "" for no alerts

	text string // before parsing, for the line numbers in errors
	from source
}

// Delivery builds the channels and rules. It is separate from Read because only the
// relay needs access to their secret files.
func (a AlertSettings) Delivery() (alert.Settings, error) {
	s, err := alert.ParseSettings([]byte(a.JSON), alert.ChannelOptions{Version: cmdutil.Version})
	if err == nil {
		return s, nil
	}
	problems := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		problems = joined.Unwrap()
	}
	var errs []error
	root, _ := parseYAML([]byte(a.text)) // only for line numbers
	for _, problem := range problems[:min(len(problems), maxFileErrors)] {
		errs = append(errs, fmt.Errorf("%s: %w", a.sourceOf(root, problem), problem))
	}
	return s, errkind.Usage(errors.Join(errs...))
}

// sourceOf returns the position of the key that problem is about, or else of its channel or rule.
func (a AlertSettings) sourceOf(root *yaml.Node, problem error) string {
	from := a.from
	hasLines := from.valueFile != "" || strings.Contains(a.text, "\n")
	if from.node != nil && from.node.Kind == yaml.MappingNode {
		from.key = cmp.Or(findProblem(from.node, problem), from.key)
	} else if root != nil && hasLines {
		return fmt.Sprintf("%s: line %d", from, cmp.Or(findProblem(root, problem), root).Line)
	}
	return from.String()
}

// findProblem returns the node of the alerts section that is closest to problem, or nil.
func findProblem(n *yaml.Node, problem error) (at *yaml.Node) {
	enter := func(key string) {
		for pair := range slices.Chunk(cmp.Or(n.Alias, n).Content, 2) {
			if len(pair) < 2 {
				continue
			}
			// Another spelling of the key counts only until the exact one is found.
			_, err := input.Choice(pair[0].Value, key)
			foundExact := at != nil && at.Value == key
			isOtherSpelling := err == nil && !foundExact
			if pair[0].Value == key || isOtherSpelling {
				at, n = pair[0], pair[1]
			}
		}
	}
	if e, ok := errors.AsType[*alert.EntryError](problem); ok && e.Rule == 0 {
		enter("channels")
		enter(e.Channel)
	} else if ok {
		enter("rules")
		if n.Kind == yaml.SequenceNode && e.Rule <= len(n.Content) {
			at, n = n.Content[e.Rule-1], n.Content[e.Rule-1]
		}
	}
	if e, ok := errors.AsType[*input.FieldError](problem); ok {
		enter(e.Field)
	}
	return at
}
