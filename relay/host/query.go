package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A query is one request and its response, both in control mail. The caller stores the request and
// waits, so it needs no network. The dispatchers of the two hosts send them: see query_send.go.

// Errors of a request to a peer.
var (
	ErrNoResponse = errors.New("no response")
	ErrDeclined   = errors.New("declined")
)

const (
	defaultQueryTimeout = 30 * time.Second

	// responseLife is how long a host tries to send a response.
	responseLife = 10 * time.Minute

	// stopRequestLife is how long a request to stop tasks is kept without a response. By default, a
	// relay keeps those tasks as long.
	stopRequestLife = 14 * 24 * time.Hour

	// These limit the responses that wait for one peer. Further requests get none.
	maxResponses     = 500
	maxResponseBytes = 1 << 20
)

// Values of queryRequest.Type.
const (
	queryMailboxes = "mailboxes"
	queryStop      = "stop"
)

// queryRequest is the body of controlRequest.
type queryRequest struct {
	ID    string   `json:"id"`
	Type  string   `json:"type"`
	Tasks []string `json:"tasks,omitempty"` // the message IDs for queryStop
}

// queryResponse is the body of controlResponse.
type queryResponse struct {
	ID      string `json:"id"`
	Refusal string `json:"refusal,omitempty"`

	Mailboxes []PeerMailbox `json:"mailboxes,omitempty"`
	Omitted   int           `json:"omitted,omitzero"`
	Outcomes  []string      `json:"outcomes,omitempty"` // one for each of Tasks

	// Uninterrupted lists the stopped Tasks whose agents may still be working on them.
	Uninterrupted []string `json:"uninterrupted,omitempty"`
}

// Values of queryResponse.Refusal.
const (
	refusalDeclined    = "declined"
	refusalUnsupported = "unsupported"
)

// peerQuery is a request to one peer, and its result once askPeers has returned.
type peerQuery struct {
	peer    *hostdb.Peer
	request queryRequest

	stored   hostdb.Query
	response queryResponse
	failure  error // why there is no usable response
}

// askPeers sends requests, and waits until each has a response or w.Timeout has passed. A request
// that is not sent by then is dropped. An error means that the wait itself has failed.
func (h *Host) askPeers(ctx context.Context, queries []*peerQuery, w Wait) error {
	if len(queries) == 0 {
		return nil
	}
	w.Timeout = cmp.Or(w.Timeout, defaultQueryTimeout)
	err := h.db.Write(ctx, func(t *hostdb.Tx) (err error) {
		for _, q := range queries {
			q.request.ID = wire.NewID(h.now())
			q.stored = hostdb.NewQuery(t, q.peer, q.request.ID, w.Timeout+time.Minute)
			if q.stored.Body, err = wire.Marshal(q.request); err != nil {
				return err
			}
			if err := q.stored.Save(t); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	h.requestTick()
	errWait := h.waitUntil(ctx, w, func(t *hostdb.Tx) (bool, error) { return reloadQueries(t, queries) })
	if errors.Is(errWait, ErrNoMail) {
		errWait = nil
	}
	daemonRuns, errDaemon := hostdir.DaemonRuns(h.opts.Home)
	canReceive := daemonRuns || h.relayURL() != ""
	return errors.Join(errWait, errDaemon, h.db.Write(context.WithoutCancel(ctx), func(t *hostdb.Tx) error {
		_, err := reloadQueries(t, queries)
		for _, q := range queries {
			q.failure = q.readResponse(canReceive)
			err = errors.Join(err, q.endWait(t))
		}
		return err
	}))
}

// endWait deletes the request, unless it is to stop tasks and is on its way. A restore of the relay
// could bring such tasks back without it.
func (q *peerQuery) endWait(t *hostdb.Tx) error {
	if q.request.Type != queryStop || !q.stored.Sent || q.stored.Response != nil {
		return q.stored.Delete(t)
	}
	return q.stored.Keep(t, t.Now+stopRequestLife.Milliseconds())
}

// reloadQueries updates the stored state of queries, and reports whether all have a response.
func reloadQueries(t *hostdb.Tx, queries []*peerQuery) (complete bool, err error) {
	complete = true
	for _, q := range queries {
		stored, err := q.stored.Reload(t)
		if err != nil {
			return false, err
		}
		if stored != nil { // otherwise it has expired while the machine was asleep
			q.stored = *stored
		}
		complete = complete && q.stored.Response != nil
	}
	return complete, nil
}

// readResponse sets q.response, or returns the reason why it cannot.
func (q *peerQuery) readResponse(canReceive bool) error {
	name := q.peer.Name
	switch {
	case q.stored.Response == nil && q.stored.Sent && !canReceive:
		return fmt.Errorf("%w from %s, because only a daemon can receive one on the LAN: run agentmbx daemon here, and try again", ErrNoResponse, name)
	case q.stored.Response == nil && q.stored.Sent:
		return fmt.Errorf("%w from %s: it may be offline, or run a program that ignores this request, such as AgentMBX 0.5.x%s", ErrNoResponse, name, q.laterEffect())
	case q.stored.Response == nil:
		return fmt.Errorf("%w from %s, because the request was not sent: %s", ErrNoResponse, name,
			cmp.Or(q.stored.Problem, "check that this host's daemon is running, and is this version"))
	case wire.Decode(q.stored.Response, &q.response) != nil:
		return q.malformed()
	case q.response.Refusal == refusalDeclined:
		return fmt.Errorf("%s has %w the request", name, ErrDeclined)
	case q.response.Refusal != "":
		return fmt.Errorf("%s has %w the request, which it does not support (%s)", name, ErrDeclined, display.Label(q.response.Refusal, 40, '?'))
	}
	return nil
}

func (q *peerQuery) laterEffect() string {
	if q.request.Type == queryStop {
		return "; a host that supports it stops the task when it returns"
	}
	return ""
}

func (q *peerQuery) malformed() error {
	return fmt.Errorf("the response of %s is malformed", q.peer.Name)
}

// maxQueryBody limits the body of a request or a response.
const maxQueryBody = 64 << 10

// queryID returns the ID in a request or a response, or "" if that is malformed.
func queryID(body []byte) string {
	if len(body) > maxQueryBody {
		return ""
	}
	return extractID(body)
}

// receiveResponse ends a request, and stores the response if a command is waiting for it.
func receiveResponse(t *hostdb.Tx, from *hostdb.Peer, body []byte) error {
	awaited := hostdb.Query{ID: queryID(body), HostID: from.HostID}
	kept := awaited
	kept.Unattended, kept.Sent = true, true
	if err := kept.Delete(t); err != nil {
		return err
	}
	q, err := awaited.Reload(t)
	if err != nil || q == nil || q.Response != nil || q.PairedAt != from.PairedAt {
		return err
	}
	if q.Unattended {
		return q.Delete(t)
	}
	q.Sent, q.Response, t.Delivered = true, body, true
	return q.Save(t)
}

// receiveRequest acts on a peer's request, and queues the response unless that peer is paused.
// A repeated request gets the same result.
func (h *Host) receiveRequest(t *hostdb.Tx, from *hostdb.Peer, body []byte) error {
	var request queryRequest
	if queryID(body) == "" || wire.Decode(body, &request) != nil {
		return hostdb.Audit(t, "peer.request_refused", from.Name+": the request is malformed")
	}
	response := queryResponse{Refusal: refusalUnsupported}
	var err error
	switch {
	case request.Type == queryMailboxes:
		response, err = listMailboxes(t)
	case request.Type == queryStop && isTaskList(request.Tasks):
		response, err = h.stopTasksOf(t, from, request.Tasks)
	}
	if err != nil || from.Paused {
		return err
	}
	waiting, size, err := hostdb.CountResponses(t, from.HostID)
	if err != nil || waiting >= maxResponses || size >= maxResponseBytes {
		return err
	}
	q := hostdb.NewQuery(t, from, request.ID, responseLife)
	q.IsResponse, response.ID = true, request.ID
	if q.Body, err = wire.Marshal(response); err != nil {
		return err
	}
	return q.Save(t)
}
