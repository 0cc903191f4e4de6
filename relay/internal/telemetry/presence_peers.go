package telemetry

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host may send each poll to another replica. Each replica therefore publishes the hosts that it has as
// online, and stores a host as offline only if no other lists it. A move between replicas changes no host's row.

const (
	// entryPresence is the kind of entry that holds the hostIDs of one process, in order.
	entryPresence = "presence"
	// presenceLife is how long after a replica's end the others adopt its hosts, at the latest.
	presenceLife = 2 * time.Minute
	// presenceRenewal makes every second heartbeat renew an unchanged entry.
	presenceRenewal = 45 * time.Second
)

// hostID is the start of a host's key.
type hostID [8]byte

func idOf(key wire.PublicKey) hostID { return hostID(key[:]) }

// publishedHosts is the last entry that this process stored.
type publishedHosts struct {
	ids []byte
	at  time.Time
}

func (p *Presence) listOnline() []hostID {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := make([]hostID, 0, p.online)
	for key, h := range p.hosts {
		if h.Online {
			list = append(list, idOf(key))
		}
	}
	return list
}

func (p *Presence) publish(ctx context.Context, now time.Time) error {
	if !p.env.Shared {
		return nil
	}
	list := p.listOnline()
	slices.SortFunc(list, func(a, b hostID) int { return bytes.Compare(a[:], b[:]) })
	var ids []byte
	for _, id := range list {
		ids = append(ids, id[:]...)
	}
	needsRenewal := len(ids) > 0 && now.Sub(p.published.at).Abs() >= presenceRenewal
	if bytes.Equal(ids, p.published.ids) && !needsRenewal {
		return nil
	}
	err := p.update(ctx, func(tx store.Tx) error { return store.PutEntry(tx, entryPresence, p.env.Process, ids, presenceLife) })
	if err == nil {
		p.published = publishedHosts{ids, now}
	}
	return err
}

// peerHosts is what the other replicas have published.
type peerHosts struct {
	processes []string
	ids       map[hostID]bool
}

func (peers peerHosts) has(key wire.PublicKey) bool { return peers.ids[idOf(key)] }

func (p *Presence) readPeers(v store.Reader) (peerHosts, error) {
	peers := peerHosts{ids: map[hostID]bool{}}
	if !p.env.Shared {
		return peers, nil
	}
	entries, err := v.Entries(entryPresence, "", maxReports)
	if err != nil || len(entries) == 0 {
		return peers, err
	}
	now, err := v.Now()
	for _, e := range entries {
		var ids []byte
		isCurrent := e.Expires.After(now) && e.Expires.Sub(now) <= 2*presenceLife // the clock may have been set back
		if e.Key == p.env.Process || !isCurrent || json.Unmarshal(e.Value, &ids) != nil {
			continue
		}
		peers.processes = append(peers.processes, e.Key)
		for size := len(hostID{}); len(ids) >= size; ids = ids[size:] {
			peers.ids[hostID(ids)] = true
		}
	}
	return peers, err
}

// countWith returns the number of hosts that are online at this process or at another.
func (p *Presence) countWith(peers peerHosts) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := int64(len(peers.ids))
	for key, h := range p.hosts {
		if h.isCounted() && !peers.has(key) {
			n++
		}
	}
	return n
}
