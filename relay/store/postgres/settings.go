package postgres

import (
	"fmt"
	"strings"
	"time"
)

// schema holds all of the store's tables.
const schema = "agentmbx_relay"

// Timeouts.
const (
	// idleWriter is how long a frozen process can hold the write lock.
	idleWriter = 3 * time.Second
	// lockWait is how long a writer waits for the lock before it looks for such a process.
	lockWait = 4 * time.Second
	// idleReader is how long a frozen process can hold a snapshot, which delays vacuuming.
	idleReader = time.Minute
	// idleCopy is idleReader for a backup, which may pause to sync a large file.
	idleCopy         = 5 * time.Minute
	statementTimeout = 25 * time.Second
	roundTripTimeout = statementTimeout + 5*time.Second
)

// writerName is the application_name of the sessions that may be ended if they hold the
// write lock for too long.
const writerName = "agentmbx relay writer"

// settingsStatement returns a statement that sets what the store depends on, whatever the defaults
// of the server, the role and a pooled connection are. $1 limits them to the transaction.
func settingsStatement(application string, idle, statement, lock time.Duration, more ...string) string {
	list := append([]string{
		"application_name=" + application, "search_path=" + schema + ", pg_temp", "client_encoding=UTF8", "standard_conforming_strings=on",
		fmt.Sprint("idle_in_transaction_session_timeout=", idle.Milliseconds()),
		fmt.Sprint("statement_timeout=", statement.Milliseconds()), fmt.Sprint("lock_timeout=", lock.Milliseconds()),
	}, more...)
	for i, setting := range list {
		name, value, _ := strings.Cut(setting, "=")
		list[i] = fmt.Sprintf("set_config('%s', '%s', $1)", name, value)
	}
	// A commit must be on disk. Stricter values are the operator's choice.
	const durable = "CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', $1) END"
	return "SELECT " + strings.Join(list, ", ") + ", " + durable
}

// indexPlans makes every statement follow its index, and be planned once. The size of a
// queue table changes much faster than its statistics.
var indexPlans = []string{
	"enable_seqscan=off", "enable_bitmapscan=off", "enable_sort=off", "enable_hashjoin=off", "enable_mergejoin=off",
	"jit=off", "max_parallel_workers_per_gather=0", "plan_cache_mode=force_generic_plan",
}

var (
	writerSettings = settingsStatement(writerName, idleWriter, statementTimeout, lockWait, indexPlans...)
	readerSettings = settingsStatement("agentmbx relay", idleReader, statementTimeout, lockWait, indexPlans...)
	// bulkSettings are for work on a whole store.
	bulkSettings = settingsStatement("agentmbx relay copy", 0, 0, 0)
)
