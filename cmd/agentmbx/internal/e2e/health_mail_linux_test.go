package e2e

import (
	"os"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func refuseMailUploads(r *watchedRelay) (repair func()) {
	bucket := r.useRecovery()
	r.serveBackedUp()
	bucket.SetFault(faultIf(isMailUpload, reject))
	testkit.NoError(r.t, r.push())
	return func() { bucket.SetFault(nil) }
}

// refuseDeletes restarts the relay, which then has an earlier copy of its waiting mail to remove.
func refuseDeletes(r *watchedRelay) (repair func()) {
	bucket := r.useRecovery()
	r.serveBackedUp()
	testkit.NoError(r.t, r.push())
	bucket.SetFault(faultIf(isDelete, reject))
	r.restart()
	return func() { bucket.SetFault(nil) }
}

// goBackWithoutIdentity starts the relay on a snapshot that lacks a message, which it cannot decrypt.
func goBackWithoutIdentity(r *watchedRelay) (repair func()) {
	identity := newIdentity(r.t)
	r.useBucket()
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT="+identity.Recipient().String())
	r.serveBackedUp()
	r.Stop()
	snapshot := copyFolder(r.t, r.dir)
	r.serve()
	testkit.NoError(r.t, r.push())
	r.Stop()
	testkit.NoError(r.t, os.RemoveAll(r.dir), os.Rename(snapshot, r.dir))
	r.serve()
	return func() { r.restart("MBX_BACKUP_AGE_IDENTITY=" + identity.String()) }
}

func restartWithWaitingMail(r *watchedRelay) {
	r.useRecovery()
	r.serveBackedUp()
	for range maxGenerations + 1 {
		testkit.NoError(r.t, r.push())
		r.restart()
	}
}
