package config

import "github.com/agentmbx/agentmbx/admin/api"

// MetricsSettings say who gets the relay's metrics.
type MetricsSettings struct {
	// Serve says where GET /metrics is answered: "open", on the relay's own port
	// and on the desk; "admin", on the desk alone; "off", nowhere. MBX_METRICS; file
	// metrics.serve; default open.
	Serve string

	// Token is the SHA-256 of the token that the relay's own port wants of a scrape.
	// MBX_METRICS_TOKEN_SHA256; file metrics.token_sha256.
	Token api.TokenHash
}

// Where the metrics are served.
const (
	MetricsOpen  = "open"
	metricsAdmin = "admin"
	MetricsOff   = "off"
)

func metricsSettings(m *MetricsSettings) []setting {
	return []setting{
		{Key: "metrics.serve", Env: []string{"MBX_METRICS"}, def: MetricsOpen, want: "open, admin or off",
			doc: "where GET /metrics is answered: open, on the relay's port and on the desk; admin, on the desk alone; off, nowhere",
			set: SetOneOf(&m.Serve, MetricsOpen, metricsAdmin, MetricsOff)},
		{Key: "metrics.token_sha256", Env: []string{"MBX_METRICS_TOKEN_SHA256"}, secret: true,
			want: "the SHA-256 of a token, 64 hexadecimal digits (see agentmbx relay admin token)",
			doc:  "SHA-256 of the bearer token that the relay's own port wants of a scrape; the desk has tokens of its own",
			set:  setTokenHash(&m.Token)},
	}
}
