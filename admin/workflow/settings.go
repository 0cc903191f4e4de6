package workflow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Setting is one setting of a relay, with the source of its value.
type Setting struct {
	Key        string `json:"key"`
	Variable   string `json:"variable"`
	Value      string `json:"value"`  // masked if it is a secret
	Source     string `json:"source"` // flag, env, file, platform or default
	Origin     string `json:"origin"` // the flag, the variable, or FILE:LINE
	Secret     bool   `json:"secret"`
	Reloadable bool   `json:"reloadable"`
	// Overrides names the sources whose different values are not used.
	Overrides []string `json:"overrides,omitempty"`
}

// IsSet reports whether the operator has set the value.
func (s Setting) IsSet() bool { return s.Source != "default" && s.Source != "platform" }

// SourceText says where the value comes from, and what it overrides.
func (s Setting) SourceText() string {
	text := strings.TrimSpace(s.Source + " " + s.Origin)
	if len(s.Overrides) > 0 {
		text += ", overrides " + strings.Join(s.Overrides, " and ")
	}
	return text
}

// Settings returns the settings that a running relay uses. It requires full access.
func Settings(ctx context.Context, svc admin.API, a admin.Action) (list []Setting, err error) {
	d, err := svc.Diagnostics(ctx, a)
	if errors.Is(err, errkind.ErrRefused) {
		if st, failed := svc.Status(ctx); failed == nil && st.ReadOnly {
			err = errkind.Errorf(errkind.ErrRefused, "reading the settings requires full access, and this connection is read-only")
		}
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(d.Settings, &list); err != nil {
		return nil, fmt.Errorf("parse the relay's settings: %w", err)
	}
	return list, nil
}
