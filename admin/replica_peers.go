package admin

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// readPeers returns the other live replicas that have reported, oldest first. There are none
// on SQLite.
func (rs *replicaSet) readPeers(r store.Reader) (peers []liveReplica, err error) {
	shared, err := capability.Optional[store.SharedReader](r)
	if shared == nil {
		return nil, err
	}
	list, err := rs.readReplicas(r)
	for _, p := range list {
		report, err := readReport(shared, p.ID)
		if err != nil {
			return nil, err
		}
		if p.Live && !p.Self && !report.At.IsZero() {
			peers = append(peers, liveReplica{p, report})
		}
	}
	return peers, err
}

// ReplicaSettings returns the Options.AgreedSettings of the oldest running replica, or nil.
func ReplicaSettings(r store.Reader) (map[string]string, error) {
	peers, err := (&replicaSet{serving: new(atomic.Bool)}).readPeers(r)
	if len(peers) == 0 {
		return nil, err
	}
	return peers[0].Settings, err
}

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
	if l.store.Shared == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, problemsTimeout)
	defer cancel()
	peers, err := storeio.View(ctx, l.store, l.replicas.readPeers)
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

// checkCanRun refuses a job that only a replica can run, and warns of one that would omit the bucket.
func (l *Local) checkCanRun(ctx context.Context, job string) error {
	switch {
	case job == JobBackup:
		l.peersForBackups(ctx)
		if l.store.Shared != nil { // a run would count as a failed backup
			return l.checkMayBackUp(ctx)
		}
	case job == JobDrill:
		l.peersForBackups(ctx)
	case l.store.Shared != nil && l.o.Courier == nil && l.o.Projector == nil && l.o.Issuer == nil && slices.Contains([]string{JobAlerts, JobEvidence, JobJWKS}, job):
		return fmt.Errorf("%s: %w", job, relay.ErrDetached)
	}
	return nil
}

// addPeerBackups appends the newest backup in each other replica's folder.
func (l *Local) addPeerBackups(ctx context.Context, list []backup.Entry) []backup.Entry {
	for _, p := range l.peersForBackups(ctx) {
		if b := p.Backup; b != nil && !slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Receipt.SHA256 == b.SHA256 }) {
			list = append(list, backup.Entry{Receipt: *b, Path: b.File, Age: l.storeTime().Sub(b.At), Verified: true, Problem: "it is in the folder of the replica " + p.Name})
		}
	}
	return list
}

// locateBackup returns the path or URL of a backup that another replica may have taken.
func (l *Local) locateBackup(ctx context.Context, name string) (string, error) {
	if l.store.Shared == nil || filepath.Base(name) != name {
		return name, nil
	}
	if _, err := safefile.Within(l.o.FolderTimeout, func() (any, error) { return os.Lstat(filepath.Join(l.o.Backups.Dir, name)) }); err == nil {
		return name, nil
	}
	list, err := l.Backups(ctx)
	if err != nil {
		return "", err
	}
	e, err := FindBackup(list, name)
	return e.Path, err
}
