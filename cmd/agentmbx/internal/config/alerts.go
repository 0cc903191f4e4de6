package config

import (
	"errors"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/delivery"
)

// AlertSettings holds the alert channels and rules, which may contain secrets.
type AlertSettings struct {
	JSON string // "" for no alerts
	from source
}

// Delivery builds the channels and rules. It is separate from Read because only the
// relay needs access to their secret files.
func (a AlertSettings) Delivery() (delivery.Settings, error) {
	s, err := delivery.ParseSettings([]byte(a.JSON), delivery.ChannelOptions{Version: cmdutil.Version})
	if err == nil {
		return s, nil
	}
	problems := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		problems = joined.Unwrap()
	}
	var errs []error
	for _, problem := range problems {
		errs = append(errs, fmt.Errorf("%s: %w", a.sourceOf(problem), problem))
	}
	return s, cmdutil.Usage(errors.Join(errs...))
}

// sourceOf returns the position of the channel or rule that problem is about.
func (a AlertSettings) sourceOf(problem error) source {
	var parts struct{ Channels, Rules yaml.Node }
	at := a.from
	entry, ok := errors.AsType[*delivery.EntryError](problem)
	if !ok || at.node == nil || at.node.Decode(&parts) != nil {
		return at
	}
	for pair := range slices.Chunk(parts.Channels.Content, 2) {
		if entry.Rule == 0 && pair[0].Value == entry.Channel {
			at.key = pair[0]
		}
	}
	for i, rule := range parts.Rules.Content {
		if entry.Rule == i+1 {
			at.key = rule
		}
	}
	return at
}
