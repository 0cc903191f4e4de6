package store

// StateHasPolicies names a state value that is computed, not stored. A backend with
// policies should return JSON true for it while any policy exists, and otherwise
// ErrNotFound. Every wrapper forwards Reader.State, so the relay can use it to detect one
// that hides [PolicyReader].
const StateHasPolicies = "has_policies"

// StateBackupsEncrypted names the state row that exists if the store requires encrypted
// backups. The requirement therefore survives a lost configuration file, and applies to
// commands that lack the relay's settings.
const StateBackupsEncrypted = "backups_encrypted"

// StateLister finds the names of values that SetState stored.
type StateLister interface {
	// StateNames returns up to limit names that start with prefix and are greater than
	// after, in order. after must start with prefix.
	StateNames(prefix, after string, limit int) ([]string, error)
}
