package store

// StateBackupsEncrypted names the state row that a store has if it requires encrypted
// backups. It outlives a lost configuration file, and applies to commands that lack the
// relay's settings.
const StateBackupsEncrypted = "backups_encrypted"
