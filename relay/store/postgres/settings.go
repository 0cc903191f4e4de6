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
	// idleGuard is idleWriter for a restore, rekey or migration.
	idleGuard = 20 * time.Second
	// idleCopy is idleReader for a backup, which may pause to sync a large file.
	idleCopy         = 5 * time.Minute
	statementTimeout = 25 * time.Second
	roundTripTimeout = statementTimeout + 5*time.Second
)

// setting returns an expression that changes a setting. See localSettings.
func setting(name, value string) string {
	return fmt.Sprintf("set_config('%s', '%s', local)", name, value)
}

func timeout(name string, d time.Duration) string { return setting(name, fmt.Sprint(d.Milliseconds())) }

func idleLimit(d time.Duration) string { return timeout("idle_in_transaction_session_timeout", d) }

// settingsQuery returns a query without results that applies settings, to the transaction
// if local is true and otherwise to the connection. RDS Proxy pins a session that calls
// set_config, so that proxy saves no connections.
func settingsQuery(local bool, settings ...string) string {
	return fmt.Sprintf("SELECT FROM (SELECT %t AS local) s WHERE length(concat(%s)) < 0", local, strings.Join(settings, ", "))
}

func localSettings(settings ...string) string { return settingsQuery(true, settings...) }

// noTransactionTimeout turns off a limit that exists since PostgreSQL 17.
const noTransactionTimeout = "CASE WHEN current_setting('transaction_timeout', true) <> '0' THEN set_config('transaction_timeout', '0', local) END"

// essentials returns the settings that the store depends on, whatever the defaults of the
// server, the role and a pooled connection are.
//
// Unless bulk is set, every statement follows its index and is planned once: the size of a
// queue table changes much faster than its statistics.
func essentials(bulk bool, more ...string) []string {
	list := []string{
		setting("search_path", schema+", pg_temp"), setting("client_encoding", "UTF8"), setting("standard_conforming_strings", "on"),
		// A commit must be on disk. Stricter values are the operator's choice.
		"CASE current_setting('synchronous_commit') WHEN 'off' THEN " + setting("synchronous_commit", "on") + " END",
		setting("jit", "off"), setting("max_parallel_workers_per_gather", "0"), setting("plan_cache_mode", "force_generic_plan"),
	}
	for _, plan := range []string{"seqscan", "bitmapscan", "sort", "hashjoin", "mergejoin"} {
		list = append(list, setting("enable_"+plan, fmt.Sprint(bulk)))
	}
	if bulk {
		list = append(list, setting("application_name", copyName), idleLimit(0), timeout("statement_timeout", 0), timeout("lock_timeout", 0), noTransactionTimeout)
	} else {
		list = append(list, idleLimit(idleReader), timeout("statement_timeout", statementTimeout), timeout("lock_timeout", lockWait))
	}
	return append(list, more...)
}

var (
	// A connection of the pool has connectionSettings, or else each transaction has proxiedSettings.
	connectionSettings = settingsQuery(false, essentials(false, setting("application_name", "agentmbx relay"))...)
	proxiedSettings    = localSettings(essentials(false)...)
	// writerSettings are added to those for a write.
	writerSettings = localSettings(setting("application_name", writerName), idleLimit(idleWriter))
	// bulkSettings are for work on a whole store.
	bulkSettings = localSettings(essentials(true)...)
)

// writerSettingsWith returns writerSettings with limit in place of idleWriter and lockWait.
func writerSettingsWith(limit time.Duration) string {
	return localSettings(setting("application_name", writerName), idleLimit(limit), timeout("lock_timeout", limit))
}
