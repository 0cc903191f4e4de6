package host

import (
	"cmp"
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// QueueStop is like [View.StopTasks], but only stores the requests, and returns no outcomes. A daemon
// or [Host.Leave] sends them.
func (v View) QueueStop(ctx context.Context, ids []string) error {
	defer v.host.requestTick()
	return v.host.db.Write(ctx, func(t *hostdb.Tx) error {
		plan, err := v.beginStop(t, ids)
		if err != nil {
			return err
		}
		for _, q := range plan.queries {
			if err := v.host.queueStopRequests(t, q.peer, q.request.Tasks); err != nil {
				return err
			}
		}
		return nil
	})
}

// queueStopRequests stores the requests that ask a peer to stop any number of tasks. No command waits for them.
func (h *Host) queueStopRequests(t *hostdb.Tx, p *hostdb.Peer, ids []string) (err error) {
	for tasks := range slices.Chunk(ids, MaxStoppedTasks) {
		q := hostdb.NewQuery(t, p, wire.NewID(h.now()), stopRequestLife)
		q.Unattended = true
		if q.Body, err = wire.Marshal(queryRequest{ID: q.ID, Type: queryStop, Tasks: tasks}); err != nil {
			return err
		}
		if err := q.Save(t); err != nil {
			return err
		}
	}
	return nil
}

// Cancel stops all attempts to send mail that [Host.WaitingMail] returned. For each task that may
// have left this host, it queues a stop, as [View.QueueStop] does. It returns the mail that was still
// waiting, with its stage at that moment, even after an error. progress receives the running count.
//
// It queues the stops in the same transactions, and takes one host's mail after another's, so that
// mail to many hosts still fills its requests.
func (h *Host) Cancel(ctx context.Context, mail []Waiting, progress func(done int)) ([]Waiting, error) {
	defer h.requestTick()
	byHost := slices.SortedStableFunc(slices.Values(mail), func(a, b Waiting) int { return cmp.Compare(a.hostID, b.hostID) })
	cancelled, err := h.changeMail(ctx, byHost, progress, func(t *hostdb.Tx, batch []Waiting) ([]Waiting, error) {
		done, err := cancelBatch(t, batch)
		if err != nil {
			return nil, err
		}
		return done, h.queueStopsFor(t, done)
	})
	route := func(w Waiting) string { return w.ID + " " + w.hostID }
	position := make(map[string]int, len(mail))
	for i, w := range mail {
		position[route(w)] = i
	}
	slices.SortFunc(cancelled, func(a, b Waiting) int { return cmp.Compare(position[route(a)], position[route(b)]) })
	return cancelled, err
}

func (h *Host) queueStopsFor(t *hostdb.Tx, cancelled []Waiting) error {
	byHost := map[string][]string{}
	for _, w := range cancelled {
		ids, err := tasksToStop(t, w)
		if err != nil {
			return err
		}
		byHost[w.hostID] = append(byHost[w.hostID], ids...)
	}
	for hostID, ids := range byHost {
		p, err := hostdb.FindPeer(t, hostID) // waiting mail always has a peer
		if err != nil {
			return err
		}
		if err := h.queueStopRequests(t, p, ids); err != nil {
			return err
		}
	}
	return nil
}

// tasksToStop returns the IDs under which the host of w may have it as a task. They include the
// expired messages that w replaces, which that host may have stored without an ack.
func tasksToStop(t *hostdb.Tx, w Waiting) (ids []string, err error) {
	envelope, _, err := hostdb.Envelope(t, w.ID)
	var m Message
	m.fillSummary(w.ID, envelope)
	if err != nil || !m.IsTask() {
		return nil, err
	}
	for _, earlier := range replacedIDs(m.Tags) {
		replacement, err := hostdb.ReplacementOf(t, earlier, w.hostID)
		if err != nil {
			return nil, err
		}
		if replacement == w.ID { // a user can set any tag
			ids = append(ids, earlier)
		}
	}
	if w.Stage != "unsent" {
		ids = append(ids, w.ID)
	}
	return ids, nil
}

// CountStops counts the messages in mail for which [Host.Cancel] queues a stop.
func (h *Host) CountStops(ctx context.Context, mail []Waiting) (int, error) {
	return h.db.ReadValue(ctx, func(t *hostdb.Tx) (n int, err error) {
		for _, w := range mail {
			ids, err := tasksToStop(t, w)
			if err != nil {
				return 0, err
			}
			if len(ids) > 0 {
				n++
			}
		}
		return n, nil
	})
}
