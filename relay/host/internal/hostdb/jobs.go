package hostdb

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// IsJob reports whether the peer is a job, which is paired only until the Deadline of its Origin.
func (p *Peer) IsJob() bool { return wire.IsJob(p.Name, p.Key) }

// JobsEndedBefore returns the jobs whose deadlines are earlier than a time. That includes a job without one.
func JobsEndedBefore(t *Tx, at int64) (ended []*Peer, err error) {
	peers, err := t.Collect((*Peer).columns, "SELECT "+peerColumns+" FROM peers WHERE fold GLOB '"+wire.JobPrefix+"*'")
	if err != nil {
		return nil, err
	}
	for _, p := range peers {
		origin, err := OriginOf(t, &p)
		if err != nil {
			return nil, err
		}
		if p.IsJob() && origin.Deadline < at {
			ended = append(ended, &p)
		}
	}
	return ended, nil
}

// JobIn returns the job that has the slot of an offer, or nil if the slot is free.
func JobIn(t *Tx, o PairOffer) (*Peer, error) {
	if !o.IsForJobs() || o.Reply.Result != wire.PairAccepted {
		return nil, nil
	}
	return PeerWithKey(t, o.Reply.Request.HostKey)
}

// JobLinks returns one offer of each job link that was not cancelled, oldest first. It may have expired.
func (p *Pairings) JobLinks() (links []PairOffer) {
	for _, o := range p.Offers {
		isListed := slices.ContainsFunc(links, func(l PairOffer) bool { return l.LinkKey == o.LinkKey })
		if o.IsForJobs() && !o.Cancelled && !isListed {
			links = append(links, o)
		}
	}
	return links
}
