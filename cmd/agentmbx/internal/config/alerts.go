package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/delivery"
)

// AlertSettings say who is told of what. They may hold secrets.
type AlertSettings struct {
	// JSON is what stands under alerts, an object; "" means that nobody is told.
	// MBX_ALERTS, which is taken out of the environment; file alerts.
	JSON string

	from string // where it stands, for errors; filled by read
}

const (
	alertsKey = "alerts"
	alertsEnv = "MBX_ALERTS"
)

func alertSettings(a *AlertSettings) []setting {
	return []setting{
		{Key: alertsKey, Env: []string{alertsEnv}, kind: document, secret: true, want: "settings as key: value; in the variable one JSON object",
			doc: "channels that the operator is told over, and rules of what they are told; the variable is taken out of the environment once read",
			set: func(v string) error {
				a.JSON = v
				if !strings.HasPrefix(strings.TrimSpace(v), "{") || !json.Valid([]byte(v)) {
					return errValue
				}
				return nil
			}},
	}
}

// Delivery makes the channels and rules, for whoever serves a relay: others need not
// be able to read the files that secrets stand in.
func (a AlertSettings) Delivery() (delivery.Settings, error) {
	s, err := delivery.ParseSettings([]byte(a.JSON), delivery.ChannelOptions{})
	if err != nil {
		return s, cmdutil.Usage(fmt.Errorf("%s: %w", a.from, err))
	}
	return s, nil
}

// toJSON turns a part of a settings file into JSON. Viper would fold the case of its
// keys and split them at dots.
func toJSON(n *yaml.Node) (string, error) {
	var v any
	if n.Decode(&v) != nil { // its text may quote the file
		return "", errors.New("wants each key once")
	}
	b, err := json.Marshal(v)
	if err != nil {
		return "", errors.New("wants texts as keys")
	}
	return string(b), nil
}

// value is what a setting is set to, or its default.
func (r *Reader) value(st setting) string {
	if st.kind != document {
		return r.v.GetString(st.Key)
	}
	for _, name := range st.Env {
		if v := os.Getenv(name); v != "" {
			return v
		}
	}
	return r.documents[st.Key]
}
