package config

import "github.com/agentmbx/agentmbx/relay/host"

// A variable is an environment variable that is not in the table of relay settings.
type variable struct {
	name      string
	component string // the component that reads it
	doc       string
}

// otherVariables also supplies a table in docs/reference/settings.md.
var otherVariables = []variable{
	{EnvAdminURL, "relay admin", "URL of a remote relay's admin API; same as --url"},
	{EnvAdminTokenFile, "relay admin", "file with the admin token; same as --token-file"},
	{"MBX_CONTEXT", "relay admin", "name of the context that selects the relay; same as --context"},
	{"MBX_HOME", "host", "the host's folder; same as --home (default ~/.agentmbx)"},
	{host.EnvAgent, "host", "the mailbox that mail commands, workers and the MCP server act as; same as --mailbox, or --from for send"},
	{EnvLink, "host", "the pairing link with which send --join joins"},
	{"MBX_RELAY_URL", "host", "relay URL; overrides the one saved by agentmbx relay set"},
	{EnvTokenCommand, "host", "command that prints an account token; replaces agentmbx login"},
	{EnvTokenFile, "host", "file with an account token, read each time one is needed"},
	{"MBX_TASK_ID", "set by work", "ID of the task's message"},
	{"MBX_TASK_FROM", "set by work", "address of the task's sender"},
	{"MBX_TASK_SUBJECT", "set by work", "the task's subject"},
	{"MBX_TASK_THREAD", "set by work", "ID of the task's thread"},
	{"MBX_TASK_KIND", "set by work", "the task's kind, such as request"},
	{"MBX_TASK_ATTEMPT", "set by work", "1, or more after a retry or the death of a worker"},
	{"NO_COLOR", "TUI, restore, drill", "any non-empty value turns colour off"},
}

// Variables that select a remote relay. Flags override them.
const (
	EnvAdminURL       = "MBX_ADMIN_URL"
	EnvAdminTokenFile = "MBX_ADMIN_TOKEN_FILE"
)

// Variables that supply a host's account tokens for a hosted relay.
const (
	EnvTokenCommand = "MBX_ACCOUNT_TOKEN_CMD"
	EnvTokenFile    = "MBX_ACCOUNT_TOKEN_FILE"
)

// Variables that hold or replace a relay's keys.
const (
	EnvKey       = "MBX_RELAY_KEY"
	EnvRekeyFrom = "MBX_RELAY_REKEY_FROM"
	EnvIdentity  = "MBX_BACKUP_AGE_IDENTITY"
	EnvRecipient = "MBX_BACKUP_AGE_RECIPIENT"
)

// EnvRequireStore keeps a relay whose disk is missing from creating an empty store.
const EnvRequireStore = "MBX_REQUIRE_STORE"

// EnvLink holds the pairing link of a CI job.
const EnvLink = "MBX_LINK"
