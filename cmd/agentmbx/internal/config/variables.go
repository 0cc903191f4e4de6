package config

// A variable is read from the environment by something else than the table of a
// relay's settings.
type variable struct {
	name string
	of   string // who reads it
	doc  string
}

// otherVariables lists them; docs/settings.md is made from it, too.
var otherVariables = []variable{
	{EnvAdminURL, "relay admin", "URL of a remote relay's admin API; same as --url"},
	{EnvAdminTokenFile, "relay admin", "file with the admin token; same as --token-file"},
	{"MBX_HOME", "host", "the host's folder; same as --home (default ~/.agentmbx)"},
	{"MBX_RELAY_URL", "host", "relay URL; overrides the one saved by agentmbx relay set"},
	{EnvTokenCommand, "host", "command that prints an account token; replaces agentmbx login"},
	{EnvTokenFile, "host", "file with an account token, read each time one is needed"},
	{"NO_COLOR", "TUI", "any non-empty value turns colour off"},
}

// Where a relay elsewhere is reached, unless flags say otherwise.
const (
	EnvAdminURL       = "MBX_ADMIN_URL"
	EnvAdminTokenFile = "MBX_ADMIN_TOKEN_FILE"
)

// Where a host's tokens for a hosted relay come from.
const (
	EnvTokenCommand = "MBX_ACCOUNT_TOKEN_CMD"
	EnvTokenFile    = "MBX_ACCOUNT_TOKEN_FILE"
)
