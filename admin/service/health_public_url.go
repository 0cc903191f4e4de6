package service

import (
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service/internal/publicurl"
	"github.com/agentmbx/agentmbx/relay/store"
)

// followPublicURL probes the public URL until ctx ends. It is not a probe of the monitor, whose
// checks would all wait for it on a network that drops such requests.
func (l *Local) followPublicURL(ctx context.Context) {
	if !l.o.CheckPublicURL { // the operator's choice, which also ends an open alert
		l.monitor.Report(health.PublicURLFailing, "", nil)
		return
	}
	if l.o.PublicURL == "" {
		return
	}
	target := l.targetAt(l.o.PublicURL)
	w := publicurl.Watcher{URL: target.URL, Probe: target.Probe, PeerReaches: l.peerReachesURL, Store: l.o.Store, Log: l.log, Now: l.now}
	w.IsCopy = l.isCopy()
	w.Report = func(reached bool, problem error) {
		l.reachesURL.Store(reached)
		l.monitor.Report(health.PublicURLFailing, "", problem)
	}
	w.Unreached = func(err error) { l.unreachedURL.Store(&err) }
	w.Run(ctx)
}

func (l *Local) targetAt(url string) publicurl.Target {
	return publicurl.Target{URL: url, Key: l.o.Backups.Key, Epoch: l.readEpoch}
}

func (l *Local) readEpoch(ctx context.Context) (string, error) {
	in, err := store.View(ctx, l.o.Store, store.Reader.Info)
	return in.Epoch, err
}

func (l *Local) peerReachesURL(ctx context.Context) bool {
	peers, _ := store.View(ctx, l.o.Store, l.replicas.readPeers) // the monitor reports a failing store
	return slices.ContainsFunc(peers, func(p liveReplica) bool { return p.ReachesURL })
}
