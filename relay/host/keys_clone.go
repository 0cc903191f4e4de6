package host

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// detectClone passes the relay's record of this host to checkAck. you is nil if the host had
// to enrol first, in which case detectClone fetches the record.
func (s *session) detectClone(ctx context.Context, you *client.You) error {
	if you == nil {
		info, err := s.client.Info(ctx, new(s.relayCaller()))
		if err != nil {
			return s.translateError(err)
		}
		if you = info.You; you == nil || info.Epoch != s.epoch {
			return nil // the next request finds out what has changed
		}
	}
	return s.checkAck(ctx, you.AckedThrough)
}

// checkAck compares the relay's ack position with what this home has stored. A host acks
// only what it has committed, and nothing else moves that position, so a higher one is
// evidence of a clone or of a restored host.db. Expired, held and discarded items and lost
// responses cannot cause it.
//
// A restore leaves one gap, which the next process finds at its first check. Any other gap
// means a clone. Positions from different epochs cannot be compared, so a clone goes unnoticed
// if it takes mail only just before the epoch changes.
func (s *session) checkAck(ctx context.Context, acked int64) error {
	relayKey, hostKey := s.relayKey.String(), s.self.PublicKey().String()
	var gap, cloned bool
	err := s.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		f, err := hostdb.LoadFetched(t)
		return acked > f.Seq || f.RelayKey != relayKey || f.HostKey != hostKey || f.Epoch != s.epoch, err
	}, func(t *hostdb.Tx) error {
		return hostdb.UpdateFetched(t, func(f *hostdb.Fetched) error {
			r, err := hostdb.LoadRelay(t, s.url)
			if err != nil {
				return err
			}
			if f.HostKey != hostKey { // other copies do not have the new key
				*f = hostdb.Fetched{}
			}
			if f.RelayKey != relayKey || f.Epoch != s.epoch { // a new store numbers its items from 1
				f.Seq = 0
			}
			stored := max(f.Seq, r.Position) // version 0.7.0 updates only the position
			gap = acked > stored && f.RelayKey == relayKey && f.Epoch == s.epoch
			f.RelayKey, f.HostKey, f.Epoch, f.Seq = relayKey, hostKey, s.epoch, max(stored, acked)
			if !gap {
				return nil
			}
			cloned = f.Cloned || f.HasRecentGap(t.Now) || s.ackChecked.Load()
			if cloned && !f.Cloned {
				err := s.transport.host.storeAlert(t, "owner", "This host is running on two machines", doctor.CloneProblem+";\n"+doctor.CloneFix+"\n")
				if err != nil {
					return err
				}
			}
			f.GapAt, f.Cloned = t.Now, cloned
			if err := hostdb.RecheckGroups(t); err != nil {
				return err
			}
			return hostdb.Audit(t, "host.missed_mail", fmt.Sprintf("%s: this host's key acked item %d, but this home has stored items only up to %d", s.url, acked, stored))
		})
	})
	switch {
	case err != nil:
		return err
	case cloned:
		s.log.Error(doctor.CloneProblem+": run agentmbx doctor", "relay", s.url)
	case gap:
		s.log.Warn("this home lacks mail that was fetched with its key: run agentmbx doctor", "relay", s.url)
	}
	s.ackChecked.Store(true)
	return nil
}

// ClearClone makes Doctor forget the evidence that this home has a clone or has lost a key.
// New evidence is reported again.
func (h *Host) ClearClone(ctx context.Context) error {
	if err := h.updateLostKeys(ctx, clearLostKey); err != nil {
		return err
	}
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		return hostdb.UpdateFetched(t, func(f *hostdb.Fetched) error {
			if f.GapAt == 0 {
				return nil
			}
			f.GapAt, f.Cloned = 0, false
			return hostdb.Audit(t, "host.clone_cleared", "by the owner")
		})
	})
}
