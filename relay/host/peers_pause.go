package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host that the relay reports as stolen is paused. Its mail is stored but withheld, and it is sent no
// mail, receipt, member list or response. The relay is not trusted, so a pause only delays: nothing
// fails or expires because of it, and Resume undoes it. The host's rotations, its receipts and its
// requests to stop its own tasks still apply, because they would be lost if the report were false.

// errNotPaused is returned by [Host.Resume] for a host that is not paused.
var errNotPaused = errors.New("no host with this name is paused: see agentmbx status")

// reasonPaused explains why something does not leave for a host.
const reasonPaused = "the host is paused, because the relay reports that it was stolen"

// pauseStolen applies a report of thefts, if the pinned relay key has signed it.
func (s *session) pauseStolen(ctx context.Context, report []byte) error {
	thefts, err := wire.ParseThefts(report, s.relayKey)
	if err != nil {
		s.log.Warn("ignoring an invalid report of stolen hosts", "relay", s.url, "err", err)
		return nil
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		hosts, err := hostdb.KnownHosts(t)
		if err != nil {
			return err
		}
		for _, k := range hosts {
			if err := s.transport.host.applyThefts(t, k, thefts); err != nil {
				return err
			}
		}
		return nil
	})
}

// applyThefts pauses k if one of thefts is about it, and the owner has not overruled that one.
func (h *Host) applyThefts(t *hostdb.Tx, k hostdb.KnownHost, thefts []wire.Theft) error {
	pause, wasPaused, err := hostdb.LoadPause(t, k)
	if err != nil {
		return err
	}
	for _, theft := range thefts {
		if !slices.Contains(k.Keys, theft.Key) {
			continue
		}
		resumed, err := hostdb.WasResumed(t, k, theft.RevokedAt.UnixMilli())
		if err != nil {
			return err
		}
		if !resumed {
			pause.AddReport(theft.RevokedAt.UnixMilli())
		}
	}
	if len(pause.Reports) == 0 {
		return nil
	}
	if err := pause.Save(t, k); err != nil {
		return err
	}
	// A repeated report withholds any mail that 0.12.0 has stored during the pause.
	n, mailboxes, err := hostdb.WithholdForPause(t, k)
	if err != nil || wasPaused {
		return err
	}
	if err := hostdb.Audit(t, "peer.paused", describePairing(k)); err != nil {
		return err
	}
	problem, fix := doctor.DescribePaused(k)
	body := fmt.Sprintf("%s;\n%s\nIts fingerprint is %s. If it has been replaced since, do not remove the new machine.\n", problem, fix, k.Keys[0].Fingerprint())
	if n > 0 {
		body += "\nThis host has " + display.Plural(n, "open message") + " from it. " + describeWithheld(mailboxes)
	}
	return h.storeAlert(t, "owner", "Paused as stolen: "+k.Name, body)
}

func describePairing(k hostdb.KnownHost) string { return k.Name + " " + k.Keys[0].Fingerprint() }

// deferLeave keeps a paused peer's request to end the pairing until Resume.
func deferLeave(t *hostdb.Tx, p *hostdb.Peer, event string) error {
	pause, _, err := hostdb.LoadPause(t, p.Known())
	if err != nil {
		return err
	}
	pause.LeftAt, pause.LeftEvent = t.Now, event
	return pause.Save(t, p.Known())
}

// Resumption is the result of [Host.Resume].
type Resumption struct {
	Released int64 `json:"released"`       // its open messages, which workers are offered again
	Left     bool  `json:"left,omitempty"` // it has ended the pairing, before or during the pause
}

// Resume ends the pause of a host that the relay has reported as stolen. That report cannot pause it again.
func (h *Host) Resume(ctx context.Context, name string) (Resumption, error) {
	defer h.requestTick()
	return h.db.WriteValue(ctx, func(t *hostdb.Tx) (r Resumption, err error) {
		hosts, err := hostdb.PausedHosts(t)
		if err != nil {
			return r, err
		}
		hosts = slices.DeleteFunc(hosts, func(k hostdb.KnownHost) bool { return k.HostID() != wire.FoldName(name) })
		if len(hosts) == 0 {
			return r, fmt.Errorf("%s: %w", display.Line(name), errNotPaused)
		}
		newest := slices.MaxFunc(hosts, func(a, b hostdb.KnownHost) int { return cmp.Compare(a.Until, b.Until) })
		r.Left = true
		for _, k := range hosts {
			if !slices.ContainsFunc(k.Keys, func(key wire.PublicKey) bool { return slices.Contains(newest.Keys, key) }) {
				continue // another machine had the name
			}
			released, paired, err := h.endPause(t, k)
			if err != nil {
				return r, err
			}
			r.Released, r.Left = r.Released+released, r.Left && !paired
		}
		return r, hostdb.RecheckGroups(t) // no list was exchanged during the pause
	})
}

// endPause ends the pause of one pairing, and reports whether that pairing remains.
func (h *Host) endPause(t *hostdb.Tx, k hostdb.KnownHost) (released int64, paired bool, err error) {
	pause, _, err := hostdb.LoadPause(t, k)
	if err != nil {
		return 0, false, err
	}
	if released, err = pause.End(t, k); err != nil {
		return 0, false, err
	}
	if err := hostdb.Audit(t, "peer.resumed", describePairing(k)); err != nil || !k.IsPeer() {
		return released, false, err
	}
	p, err := hostdb.FindPeer(t, k.HostID())
	if err != nil {
		return 0, false, err
	}
	origin, err := hostdb.OriginOf(t, p)
	if err != nil || pause.LeftAt == 0 || pause.LeftAt < origin.Since { // it may have paired again since
		return released, true, err
	}
	return released, false, h.forgetPeer(t, p, pause.LeftEvent)
}

func describePaused(k hostdb.KnownHost) string {
	problem, fix := doctor.DescribePaused(k)
	return problem + "; " + fix
}
