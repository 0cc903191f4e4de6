package state

import (
	"fmt"
	"strings"
)

// Kind says what happens to the rows with one name or prefix. A row of no declared kind, which a
// newer release or another program wrote, gets the rules Newest and Keep.
type Kind struct {
	Name      string
	Since     string // the first release that wrote it
	Restore   RestoreRule
	Purge     RemovalRule // for the rows and entries about a purged account's hosts
	Redact    RemovalRule // for a backup with --redact
	Malformed MalformedRule
}

// RestoreRule says whether a restore takes a row from the backup or from the store that it replaces.
type RestoreRule int

// Values of Kind.Restore.
const (
	Newest         RestoreRule = iota // the replaced store's row if there is one, or else the backup's
	NewestIfIntact                    // like Newest, but never from a damaged store
	Replaced                          // the replaced store's row; the backup's only if no store is replaced
	NeverBackup                       // the replaced store's row, or none
	Union                             // the entries of both rows; the kind has its own code to merge them
	Extract                           // removed from the backup before the merge
)

// RemovalRule says whether an action, such as a purge, removes a row.
type RemovalRule int

// Values of Kind.Purge, Kind.Redact, PolicyKind.Forget and PolicyKind.Purge.
const (
	Keep RemovalRule = iota
	Remove
)

// MalformedRule says how a value that cannot be decoded is read.
type MalformedRule int

// Values of Kind.Malformed.
const (
	AsMissing MalformedRule = iota // as if there were no row; see store.StateJSON
	AsSet                          // the row still has its effect
	Fails                          // the operation that reads it returns an error
	Strict                         // as the most restrictive value, even if it is null or an empty object
)

// IsPrefix reports whether the kind has many rows, whose names start with k.Name. Such a name ends
// with a separator.
func (k Kind) IsPrefix() bool { return strings.TrimRight(k.Name, "/:- ") != k.Name }

// Where returns an SQL condition, for SQLite and PostgreSQL, that is true of the rows of the
// selected kinds.
func Where(selects func(Kind) bool) string {
	terms := []string{"false"}
	for _, k := range Kinds {
		if !selects(k) {
			continue
		}
		column := "name"
		if k.IsPrefix() {
			column = fmt.Sprintf("substr(name, 1, %d)", len(k.Name))
		}
		terms = append(terms, column+" = '"+k.Name+"'")
	}
	return "(" + strings.Join(terms, " OR ") + ")"
}
