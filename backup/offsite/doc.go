// Package offsite keeps a relay's backups and revocations in an S3 bucket.
//
// Each relay writes only below PREFIX/FINGERPRINT/, named after its key:
//
//	relay-TIME-N.db.age          a backup
//	relay-TIME-N.db.age.json     its manifest, signed by the relay key
//	access/N-STORE.json          a signed record of revocations; see [Record]
//	writer-ID                    a store that writes there, and its lineage; see [Folder.As]
//
// A backup counts only once its manifest exists. The package requires no conditional
// writes, versioning or lifecycle rules.
package offsite
