package store

import "github.com/agentmbx/agentmbx/relay/internal/staterow"

// StateHasPolicies names a state value that is computed, not stored. A backend with
// policies should return JSON true for it while any policy exists, and otherwise
// ErrNotFound. Every wrapper forwards Reader.State, so the relay can use it to detect one
// that hides [PolicyReader].
const StateHasPolicies = "has_policies"

// StateBackupsEncrypted names the state row that exists if the store requires encrypted
// backups. The requirement therefore survives a lost configuration file, and applies to
// commands that lack the relay's settings.
const StateBackupsEncrypted = staterow.BackupsEncrypted

// Names of the state rows that the admin service, backups and the daemon use. A backend stores
// them like any other. They are described in relay/internal/staterow.
const (
	StateAlertLedger      = staterow.AlertLedger
	StateAlertsNotified   = staterow.AlertsNotified
	StateBackupForHosts   = staterow.BackupForHosts
	StateBackupRecipients = staterow.BackupRecipients
	StateBackupRetention  = staterow.BackupRetention
	StateBackupsStopped   = staterow.BackupsStopped
	StateBackupWarnings   = staterow.BackupWarnings
	StateBadBackups       = staterow.BadBackups
	StateBucketDismissed  = staterow.BucketDismissed
	StateDownloads        = staterow.Downloads
	StateInherited        = staterow.Inherited
	StateExpirySeen       = staterow.ExpirySeen
	StateJobRequest       = staterow.JobRequest
	StateKeyMismatch      = staterow.KeyMismatch
	StateMailDismissed    = staterow.OffsiteMailDismissed
	StateOffsiteMail      = staterow.OffsiteMail
	StateOffsiteMerged    = staterow.OffsiteMerged
	StateOffsiteWriter    = staterow.OffsiteWriter
	StateProbe            = staterow.Probe
	StatePublicURL        = staterow.PublicURL
	StateRestoredPaths    = staterow.RestoredPaths
	StateServing          = staterow.Serving
	StateStagingCopy      = staterow.StagingCopy
	StateStoreOrigin      = staterow.StoreOrigin
)

// StateLister finds the names of values that SetState stored.
type StateLister interface {
	// StateNames returns up to limit names that start with prefix and are greater than
	// after, in order. after must start with prefix.
	StateNames(prefix, after string, limit int) ([]string, error)
}
