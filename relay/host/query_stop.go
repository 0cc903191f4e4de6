package host

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxStoppedTasks is the most tasks that one call of [View.StopTasks] takes.
const MaxStoppedTasks = 100

// Values of TaskStop.Outcome. All but OutcomeUnknown are also values in a response.
const (
	OutcomeStopped      = "stopped"       // a mailbox had not finished it, and has sent a failed reply unless it had replied
	OutcomeFinished     = "finished"      // every mailbox had acked it, or had replied and has no worker running it
	OutcomeNotDelivered = "not-delivered" // it has reached no mailbox there, and will not
	OutcomeUnknown      = "unknown"
)

// notInterrupted is the note of that ack if the task's agent could not be interrupted.
const notInterrupted = "its agent was not interrupted"

// stopEffect is what a request has done to a task, on one host.
type stopEffect struct {
	outcome       string
	uninterrupted bool
}

// addAck includes the ack of one of a host's mailboxes.
func (e *stopEffect) addAck(did, note string) {
	if did == hostdb.StoppedBySender {
		e.outcome = OutcomeStopped
		e.uninterrupted = e.uninterrupted || note == notInterrupted
	}
}

// TaskStop is the result of stopping a task on one host.
type TaskStop struct {
	ID      string `json:"id"`
	Subject string `json:"subject"`
	Host    string `json:"host"`
	Outcome string `json:"outcome,omitempty"` // empty in a plan
	Problem string `json:"problem,omitempty"` // the cause of OutcomeUnknown, or why the work may go on despite OutcomeStopped

	// Err is the cause of OutcomeUnknown, and otherwise nil. It matches ErrNoResponse after a timeout.
	Err error `json:"-"`
}

func (s *TaskStop) fail(err error) { s.Outcome, s.Problem, s.Err = OutcomeUnknown, err.Error(), err }

func (s *TaskStop) setEffect(e stopEffect) {
	s.Outcome = e.outcome
	if e.outcome == OutcomeStopped && e.uninterrupted {
		s.Problem = notInterrupted + " and may still be working, because it is not a running worker"
	}
}

// StopTasks withdraws messages that the view has sent, wherever they are. It cancels the copies that
// are still on their way, as [Host.Cancel] does, and asks each host that may have one to close it with
// a failed reply. It returns a result for each message and host, in order, and is safe to repeat.
// It includes the messages with which [Host.Resend] has replaced them, and prevents further ones.
// A w.Timeout of zero means 30 seconds. If an ID is unknown or is not that of a task, nothing changes.
func (v View) StopTasks(ctx context.Context, ids []string, w Wait) ([]TaskStop, error) {
	plan, err := v.host.db.WriteValue(ctx, func(t *hostdb.Tx) (*stopPlan, error) { return v.beginStop(t, ids) })
	if err != nil {
		return nil, err
	}
	if err := v.host.askPeers(ctx, plan.queries, w); err != nil {
		return nil, err
	}
	return plan.results, v.host.db.Write(context.WithoutCancel(ctx), plan.applyResponses)
}

// beginStop stops what this host can stop of some tasks, and plans the requests for the rest.
func (v View) beginStop(t *hostdb.Tx, ids []string) (*stopPlan, error) {
	tasks, err := v.loadTasks(t, ids)
	if err != nil {
		return nil, err
	}
	plan := &stopPlan{host: v.host, asked: map[*peerQuery][]int{}}
	for _, m := range tasks {
		if err := plan.add(t, m); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// PlanStop returns the messages and hosts for which StopTasks would return results, without outcomes.
func (v View) PlanStop(ctx context.Context, ids []string) (planned []TaskStop, err error) {
	err = v.host.db.Read(ctx, func(t *hostdb.Tx) error {
		tasks, err := v.loadTasks(t, ids)
		for _, m := range tasks {
			if len(m.Local) > 0 {
				planned = append(planned, TaskStop{ID: m.ID, Subject: m.Subject, Host: v.host.Name()})
			}
			for _, r := range m.Routes {
				planned = append(planned, TaskStop{ID: m.ID, Subject: m.Subject, Host: r.Host})
			}
		}
		return err
	})
	return planned, err
}

// loadTasks returns sent tasks with their destinations, and without duplicates.
func (v View) loadTasks(t *hostdb.Tx, ids []string) (tasks []SentMessage, err error) {
	if len(ids) > MaxStoppedTasks {
		return nil, fmt.Errorf("%w: stop at most %d tasks at once", ErrBadMail, MaxStoppedTasks)
	}
	for _, given := range ids {
		id, err := v.findID(t, hostdb.Sent, given)
		if err != nil {
			return nil, err
		}
		m, errDestinations := v.host.loadDestinations(t, id)
		envelope, _, errEnvelope := hostdb.Envelope(t, id)
		if err := errors.Join(errDestinations, errEnvelope); err != nil {
			return nil, err
		}
		m.fillSummary(id, envelope)
		if !m.IsTask() {
			return nil, fmt.Errorf("%w: %s is a reply or a notice, and only a task can be stopped", ErrBadMail, id)
		}
		tasks = appendNew(tasks, m)
	}
	for _, m := range tasks {
		related, err := v.host.relatedTasks(t, m)
		if err != nil {
			return nil, err
		}
		tasks = appendNew(tasks, related...)
	}
	if len(tasks) > MaxStoppedTasks {
		return nil, fmt.Errorf("%w: stop at most %d tasks at once, counting those that were sent again", ErrBadMail, MaxStoppedTasks)
	}
	return tasks, nil
}

// appendNew appends the messages that list lacks. To one that it has, it adds the routes that are missing.
func appendNew(list []SentMessage, more ...SentMessage) []SentMessage {
	for _, m := range more {
		i := slices.IndexFunc(list, func(earlier SentMessage) bool { return earlier.ID == m.ID })
		if i < 0 {
			list = append(list, m)
			continue
		}
		for _, r := range m.Routes {
			if !slices.ContainsFunc(list[i].Routes, func(earlier Route) bool { return earlier.Host == r.Host }) {
				list[i].Routes = append(list[i].Routes, r)
			}
		}
	}
	return list
}

// stopPlan is the state of one call of StopTasks.
type stopPlan struct {
	host    *Host
	results []TaskStop
	queries []*peerQuery         // one for each peer
	asked   map[*peerQuery][]int // the indexes in results of a query's tasks
}

// add stops what this host can stop of a message, and plans the requests for the rest.
func (p *stopPlan) add(t *hostdb.Tx, m SentMessage) error {
	if len(m.Local) > 0 {
		effect, err := p.host.stopTask(t, m.ID)
		if err != nil {
			return err
		}
		result := TaskStop{ID: m.ID, Subject: m.Subject, Host: p.host.Name()}
		result.setEffect(effect)
		p.results = append(p.results, result)
	}
	for _, r := range m.Routes {
		if err := p.addRoute(t, m, r); err != nil {
			return err
		}
	}
	return nil
}

func (p *stopPlan) addRoute(t *hostdb.Tx, m SentMessage, r Route) error {
	hostID := wire.FoldName(r.Host)
	result := TaskStop{ID: m.ID, Subject: m.Subject, Host: r.Host}
	result.setEffect(effectInReceipts(m, r))
	lost, errLost := p.host.explainLostPeer(t, m.ID, r)
	unreached, errCancel := cancelForStop(t, m.ID, r)
	if err := errors.Join(errLost, errCancel); err != nil {
		return err
	}
	switch {
	case result.Outcome != "":
	case unreached:
		result.Outcome = OutcomeNotDelivered
	case lost != "":
		result.fail(errors.New("cannot ask the host: " + lost))
	default:
		q, err := p.queryFor(t, hostID)
		if err != nil {
			return err
		}
		q.request.Tasks, p.asked[q] = append(q.request.Tasks, m.ID), append(p.asked[q], len(p.results))
	}
	p.results = append(p.results, result)
	return nil
}

// cancelForStop cancels a route if it is waiting, and reports whether it has certainly reached no mailbox.
func cancelForStop(t *hostdb.Tx, id string, r Route) (unreached bool, err error) {
	hostID := wire.FoldName(r.Host)
	if r.State == "queued" || r.State == "relay-accepted" {
		cancelled, err := cancelBatch(t, []Waiting{{ID: id, hostID: hostID}})
		return len(cancelled) > 0 && cancelled[0].Stage == "unsent", err
	}
	if r.Relay == "expired" { // the host may have fetched it without an ack, so only the host knows
		if err := hostdb.CancelExpired(t, id, hostID, "after it had expired at the relay"); err != nil {
			return false, err
		}
	} else if r.State == "undelivered" && r.Stopped != "" {
		return true, nil
	}
	return hostdb.ReachedNoMailbox(t, id, hostID)
}

// effectInReceipts returns the effect on a route if all its recipients have acked. Otherwise it has no outcome.
func effectInReceipts(m SentMessage, r Route) stopEffect {
	effect := stopEffect{outcome: OutcomeFinished}
	for _, to := range r.To {
		i := slices.IndexFunc(m.Confirmations, func(c Confirmation) bool { return c.Recipient == to && c.State == StateAcked })
		if i < 0 { // as for a role, whose mailboxes only the peer knows
			return stopEffect{}
		}
		effect.addAck(m.Confirmations[i].Did, m.Confirmations[i].Note)
	}
	return effect
}

func (p *stopPlan) queryFor(t *hostdb.Tx, hostID string) (*peerQuery, error) {
	if i := slices.IndexFunc(p.queries, func(q *peerQuery) bool { return q.peer.HostID == hostID }); i >= 0 {
		return p.queries[i], nil
	}
	peer, err := hostdb.FindPeer(t, hostID)
	q := &peerQuery{peer: peer, request: queryRequest{Type: queryStop}}
	p.queries = append(p.queries, q)
	return q, err
}

// applyResponses completes the results. It ends the routes of undelivered tasks, and so any wait for their replies.
func (p *stopPlan) applyResponses(t *hostdb.Tx) error {
	for _, q := range p.queries {
		failure := stopFailure(q)
		for n, i := range p.asked[q] {
			result := &p.results[i]
			if failure != nil {
				result.fail(failure)
				continue
			}
			result.setEffect(stopEffect{q.response.Outcomes[n], slices.Contains(q.response.Uninterrupted, q.request.Tasks[n])})
			if result.Outcome != OutcomeNotDelivered {
				continue
			}
			t.Delivered = true
			if err := hostdb.StopRoute(t, result.ID, q.peer.HostID, "undelivered", hostdb.Cancelled, "before it reached a mailbox"); err != nil {
				return err
			}
		}
	}
	return nil
}

// stopFailure returns nil if a query has an outcome for each of its tasks.
func stopFailure(q *peerQuery) error {
	isInvalid := func(outcome string) bool {
		return outcome != OutcomeStopped && outcome != OutcomeFinished && outcome != OutcomeNotDelivered
	}
	switch {
	case q.failure != nil:
		return q.failure
	case len(q.response.Outcomes) != len(q.request.Tasks), slices.ContainsFunc(q.response.Outcomes, isInvalid):
		return q.malformed()
	}
	return nil
}

func isTaskList(ids []string) bool {
	return len(ids) <= MaxStoppedTasks && !slices.ContainsFunc(ids, func(id string) bool { return !wire.ValidID(id) })
}

// stopTasksOf stops tasks at the request of a peer. It looks them up as that peer's mail, so it can reach no other.
func (h *Host) stopTasksOf(t *hostdb.Tx, from *hostdb.Peer, ids []string) (r queryResponse, err error) {
	for _, id := range ids {
		effect, err := h.stopTaskOf(t, from, id)
		if err != nil {
			return r, err
		}
		r.Outcomes = append(r.Outcomes, effect.outcome)
		if effect.uninterrupted {
			r.Uninterrupted = append(r.Uninterrupted, id)
		}
	}
	return r, nil
}

func (h *Host) stopTaskOf(t *hostdb.Tx, from *hostdb.Peer, sentID string) (stopEffect, error) {
	id, known, err := hostdb.LocalMessageID(t, sentID, from.HostID)
	if err != nil {
		return stopEffect{}, err
	}
	if !known { // the request may have overtaken the task, which then counts as a duplicate
		return stopEffect{outcome: OutcomeNotDelivered}, hostdb.RememberID(t, sentID, from.HostID)
	}
	boxes, onlyIDIsStored, err := hostdb.PrunedMailboxes(t, sentID, from.HostID)
	reachedNoMailbox := onlyIDIsStored && len(boxes) == 0
	if err != nil || reachedNoMailbox {
		return stopEffect{outcome: OutcomeNotDelivered}, err
	}
	return h.stopTask(t, id)
}

// stopTask closes a message in each mailbox that has not finished it.
func (h *Host) stopTask(t *hostdb.Tx, id string) (stopEffect, error) {
	boxes, err := hostdb.MailboxesWith(t, id)
	if err != nil {
		return stopEffect{}, err
	}
	effect := stopEffect{outcome: OutcomeFinished}
	for _, box := range boxes {
		err := hostdb.WithoutUsingMailbox(t, box, func() error {
			m, err := h.stopDelivery(t, box, id)
			effect.addAck(m.Did, m.Note)
			return err
		})
		if err != nil {
			return stopEffect{}, err
		}
	}
	return effect, nil
}

// stopDelivery acks a message and stops the work on it, unless the mailbox has finished it or it is no
// task. A task that has had a reply is finished unless a worker is still running it, and gets no
// second reply. It returns the message as it then is.
func (h *Host) stopDelivery(t *hostdb.Tx, mailbox, id string) (Message, error) {
	m, origin, err := loadDelivery(t, mailbox, id)
	if err != nil || m.State == StateAcked || !m.IsTask() {
		return m, err
	}
	answer, errAnswer := hostdb.AnswerTo(id, mailbox).Load(t)
	lease, errLease := hostdb.LeaseOn(id, mailbox).Load(t)
	if err := errors.Join(errAnswer, errLease); err != nil {
		return m, err
	}
	hasWorker := h.canInterrupt(mailbox, id)
	if answer.ID != "" && !hasWorker {
		return m, nil
	}
	if origin != "" {
		if isSender, err := isSenderPaired(t, m, origin); err != nil || !isSender { // a machine that had the peer's name sent it
			return m, err
		}
	}
	note := ""
	wasTaken := lease.Until != 0 && !lease.IsDelay // an agent may go on after its lease has run out
	if wasTaken && !hasWorker {
		note = notInterrupted
	}
	if m, _, err = h.advanceDelivery(t, mailbox, id, StateAcked, note, hostdb.StoppedBySender); err != nil {
		return m, err
	}
	err = t.Savepoint(func() error { // this sends nothing after an earlier reply
		_, err := h.storeReply(t, mailbox, id, StateAcked, Draft{Body: "The task was stopped at its sender's request.\n", Failed: true})
		return err
	})
	if err != nil && !errors.Is(err, ErrBadMail) && !errors.Is(err, errUnreadable) { // otherwise it only cannot have a reply
		return m, err
	}
	return m, errors.Join(requestStop(t, mailbox, id), hostdb.Audit(t, "mail.stopped", id+" in "+mailbox))
}

// canInterrupt reports whether a task is known to be with a worker that will notice a stop.
func (h *Host) canInterrupt(mailbox, id string) bool {
	if h.opts.CanInterrupt == nil {
		return false
	}
	can, err := h.opts.CanInterrupt(mailbox, id)
	if err != nil { // the request must have a response regardless
		h.log.Warn("cannot check whether a worker has the task", "id", id, "err", err)
	}
	return can
}
