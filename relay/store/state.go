package store

import "github.com/agentmbx/agentmbx/relay/internal/staterow"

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
