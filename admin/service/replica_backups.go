package service

import (
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// peerWithBucket returns a replica that has a bucket if this process has none, or else nil.
func (l *Local) peerWithBucket(peers []liveReplica) *liveReplica {
	if i := slices.IndexFunc(peers, func(p liveReplica) bool { return p.Bucket != "" }); i >= 0 && l.o.Offsite == nil {
		return &peers[i]
	}
	return nil
}

// BackupWarning says what the last list, backup, drill or prune of this process left out, or is "".
func (l *Local) BackupWarning() string {
	text, _ := l.backupWarning.Load().(string)
	return text
}

// peersForBackups returns the other replicas, and sets BackupWarning. It does not fail, because
// backups are needed most when the database is down.
func (l *Local) peersForBackups(ctx context.Context) []liveReplica {
	if !l.o.Store.IsShared() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, problemsTimeout)
	defer cancel()
	peers, err := store.View(ctx, l.o.Store, l.replicas.readPeers)
	var warning string
	if err != nil {
		warning = "cannot list the backups of other replicas: " + err.Error()
		l.log.Warn("cannot list the backups of other replicas", "err", err)
	} else if p := l.peerWithBucket(peers); p != nil {
		warning = fmt.Sprintf("only this machine's backup folder was used, but the replica %s keeps backups in %s: pass its --url, or set MBX_BACKUP_URL and the bucket's credentials", p.Name, p.Bucket)
	}
	l.backupWarning.Store(warning)
	return peers
}

// addPeerBackups appends the newest backup in each other replica's folder.
func (l *Local) addPeerBackups(ctx context.Context, list []backup.Entry) []backup.Entry {
	for _, p := range l.peersForBackups(ctx) {
		if b := p.Backup; b != nil && !slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Receipt.SHA256 == b.SHA256 }) {
			list = append(list, backup.Entry{Receipt: *b, Path: b.File, Age: l.now().Sub(b.At), Verified: true, Problem: "it is in the folder of the replica " + p.Name})
		}
	}
	return list
}
