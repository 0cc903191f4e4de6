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
	{EnvAdminURL, "relay admin", "admin API of a remote relay, as --url"},
	{EnvAdminTokenFile, "relay admin", "file with the token for it, as --token-file"},
	{"MBX_HOME", "host", "folder of the host, as --home (default ~/.agentmbx)"},
	{"MBX_RELAY_URL", "host", "the relay to use, instead of the one of agentmbx relay set"},
	{EnvTokenCommand, "host", "command that prints a token of an account, instead of agentmbx login"},
	{EnvTokenFile, "host", "file with such a token, read again for each"},
	{"NO_COLOR", "screens", "any text: no colour"},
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
