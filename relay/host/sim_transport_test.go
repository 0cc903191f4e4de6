package host

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file checks which transport takes a message, and when, by watching the hosts' requests.

// postedTo returns the request's body if it is a POST to the given path, and otherwise nil.
func postedTo(in *http.Request, path string) []byte {
	if in.Method != http.MethodPost || in.URL.Path != path {
		return nil
	}
	body := testkit.Must(io.ReadAll(in.Body))
	in.Body = io.NopCloser(bytes.NewReader(body))
	return body
}

// mailIn returns the messages that a request to the given path contains.
func (s *sim) mailIn(in *http.Request, path string) (mail []*simMail) {
	body := postedTo(in, path)
	if body == nil {
		return nil
	}
	for _, m := range s.mail {
		if bytes.Contains(body, []byte(`id":"`+m.id+`"`)) { // not a reply to it
			mail = append(mail, m)
		}
	}
	return mail
}

// claimedIn returns the item IDs of the rows that a job must have claimed to make a request. On
// the LAN, that is certain only of a peer's newest message, because earlier mail may go with it.
func (s *sim) claimedIn(in *http.Request) (ids []string) {
	var posted struct {
		Items []struct {
			ID string `json:"item_id"`
		}
		Receipts []struct{ Rec wire.Receipt }
	}
	for _, path := range []string{itemsPath, "/v1/receipts"} {
		if body := postedTo(in, path); body != nil {
			testkit.NoError(s.t, json.Unmarshal(body, &posted))
		}
	}
	for _, item := range posted.Items {
		ids = append(ids, item.ID)
	}
	for _, receipt := range posted.Receipts {
		ids = append(ids, receipt.Rec.ID())
	}
	for _, m := range s.mailIn(in, "/v2/envelopes") {
		sameRoute := func(other *simMail) bool { return other.from == m.from && other.to == m.to }
		if !slices.ContainsFunc(s.mail[slices.Index(s.mail, m)+1:], sameRoute) {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// checkOneJobPerRow fails if another request is still sending one of this request's rows.
func (d *simDaemon) checkOneJobPerRow(in *http.Request) (requestEnded func()) {
	s := d.machine.s
	ids := s.claimedIn(in)
	for _, id := range ids {
		if d.sending[id] {
			s.t.Errorf("step %d: two jobs of %s are sending %s", s.steps, d.Name(), id)
		}
		d.sending[id] = true
	}
	return func() {
		for _, id := range ids {
			delete(d.sending, id)
		}
	}
}

// checkLANRequest fails if mail that the relay accepted is sent over the LAN.
func (s *sim) checkLANRequest(in *http.Request) {
	mail := s.mailIn(in, "/v2/envelopes")
	s.checkNotToPaused(mail)
	for _, m := range mail {
		if m.relayed {
			s.t.Errorf("step %d: %s was sent over the LAN after the relay accepted it", s.steps, m)
		}
		m.overLAN = m.overLAN || m.to.received[m.id] == 0
	}
}

// checkPush returns the messages in a push, and fails if the backoff of one has not ended.
func (s *sim) checkPush(in *http.Request) []*simMail {
	pushed := s.mailIn(in, itemsPath)
	s.checkNotToPaused(pushed)
	for _, m := range pushed {
		if left := m.from.testHost.queryValue[int64]("SELECT next_at - ? FROM outbox WHERE msg = ?", s.clock.Now().UnixMilli(), m.id); left > 0 {
			s.t.Errorf("step %d: %s was pushed %d ms before the end of its backoff", s.steps, m, left)
		}
	}
	return pushed
}

func (s *sim) recordResults(pushed []*simMail, out *httptest.ResponseRecorder, responseLost bool) {
	if len(pushed) == 0 || out.Code != http.StatusOK {
		return
	}
	var response pushResponse
	testkit.NoError(s.t, json.Unmarshal(out.Body.Bytes(), &response))
	statuses := map[string]string{}
	for _, r := range response.Results {
		statuses[r.ItemID] = r.Status
	}
	for _, m := range pushed {
		switch status := statuses[m.id]; {
		case status == resultAccepted, status == resultDuplicate, status == "rejected:conflict":
			m.relayed = m.relayed || !responseLost
		case strings.HasPrefix(status, "rejected:quota:queue bytes"):
			m.overBytes = true
		case strings.HasPrefix(status, "rejected:quota:queue depth"):
			m.overItems = true
		}
	}
}

// anyThrough reports whether m, or an earlier message between the same hosts, matches.
func (s *sim) anyThrough(m *simMail, matches func(*simMail) bool) bool {
	return slices.ContainsFunc(s.mail[:slices.Index(s.mail, m)+1], func(other *simMail) bool {
		return other.from == m.from && other.to == m.to && matches(other)
	})
}

// isOverBytes reports whether a quota in bytes has refused m, or earlier mail that is no larger.
func (s *sim) isOverBytes(m *simMail) bool {
	return s.anyThrough(m, func(other *simMail) bool { return other.overBytes && len(other.body) <= len(m.body) })
}

// checkNotHeldUp fails if a message waits for a quota that has refused only larger mail for its size.
func (s *sim) checkNotHeldUp(h *simHost) {
	waiting := testkit.Must(h.db.ReadValue(s.t.Context(), func(t *hostdb.Tx) ([]string, error) {
		return t.Column[string]("SELECT msg FROM outbox WHERE fault IN ('quota', 'quota-size')")
	}))
	for _, m := range s.mail {
		if slices.Contains(waiting, m.id) && !s.isOverBytes(m) && !s.anyThrough(m, func(other *simMail) bool { return other.overItems }) {
			s.t.Errorf("step %d: %s is held up by larger mail", s.steps, m)
		}
	}
}

// mayOvertake reports whether the rules that this file checks let later arrive before m.
func (s *sim) mayOvertake(later, m *simMail) bool {
	if m.relayed && later.overLAN {
		return true
	}
	return len(later.body) < len(m.body) && s.isOverBytes(m)
}

// lowerQuota leaves space in each queue for a few items, or for one large message and some small ones.
func (s *sim) lowerQuota(until int) {
	s.quotaEnds = until
	if open := openLimits(); s.rand.IntN(3) == 0 {
		s.setQuota(4, open.MaxQueueBytes)
	} else {
		s.setQuota(open.MaxQueueItems, 26_000)
	}
}

func (s *sim) raiseQuota() {
	if open := openLimits(); s.steps == s.quotaEnds {
		s.setQuota(open.MaxQueueItems, open.MaxQueueBytes)
	}
}

func (s *sim) setQuota(items, size int64) {
	s.logf("  a queue holds %d items and %d bytes", items, size)
	s.relay.Stop()
	s.relay.Limits.MaxQueueItems, s.relay.Limits.MaxQueueBytes = items, size
	s.relay.Start()
}

// checkNoLongPause fails if a host waits for longer than it does for a relay that is down. In the
// simulation, only a proxy's error pages ask for more.
func (s *sim) checkNoLongPause(h *simHost) {
	const longest = 40 * time.Second
	if h.daemon != nil {
		h.daemon.relay.backoff.each(func(b *client.Backoff) {
			if left := b.Remaining(); left > longest {
				s.t.Errorf("step %d: %s pauses for %s", s.steps, h.Name(), left)
			}
		})
	}
	if r := h.relayRow(); hostdb.IsRefusal(r.State) && strings.Contains(r.Detail, "the relay returned 5") {
		s.t.Errorf("step %d: %s takes an outage for a refusal: %s", s.steps, h.Name(), r.Detail)
	}
}
