package server

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handlePush() error {
	limits := c.relay.Limits()
	items, err := wire.ParsePush(c.body, int(limits.MaxBatch), int(limits.MaxTargets))
	switch {
	case errors.Is(err, wire.ErrBadBatch):
		return errBatch
	case err != nil:
		return errJSON
	}
	if err := c.growBatch(items, limits); err != nil {
		return err
	}
	results, err := c.relay.Push(c.ctx, c.caller, items)
	if err != nil {
		return err
	}
	size := 16
	for i := range results {
		size += 128 + len(results[i].ItemID) + len(results[i].Accept) + 128*len(results[i].Targets)
	}
	c.sendResponse(http.StatusOK, appendResults(make([]byte, 0, size), results))
	return nil
}

func appendResults(b []byte, results []relay.PushResult) []byte {
	b = append(b, `{"results":[`...)
	for i := range results {
		res := &results[i]
		b = appendComma(b, i)
		b = wire.AppendString(append(b, `{"item_id":`...), res.ItemID)
		b = wire.AppendString(append(b, `,"status":`...), res.Status)
		b = append(b, `,"targets":[`...)
		for j, t := range res.Targets {
			b = appendComma(b, j)
			b = wire.AppendString(append(b, `{"host_pubkey":`...), t.HostPubkey.String())
			b = append(appendInt(append(b, `,"seq":`...), t.Seq), '}')
		}
		b = append(b, ']')
		if res.Accept != nil {
			b = append(append(b, `,"accept":`...), res.Accept...)
			b = wire.AppendString(append(b, `,"sig":`...), res.Sig)
		}
		b = append(b, '}')
	}
	return append(b, `]}`...)
}

func (c *call) handlePull() error {
	q, err := c.parsePullQuery()
	if err != nil {
		return err
	}
	c.releaseBody() // a long poll must not hold body memory while it waits
	p, done, err := c.readPage(q)
	defer done()
	if e, ok := errors.AsType[*relay.Error](err); ok && e.Kind == relay.Conflict && e.At != nil {
		b := wire.AppendString([]byte(`{"error":`), e.Text)
		b = wire.AppendString(append(b, `,"epoch":`...), e.At.Epoch)
		c.sendResponse(http.StatusConflict, append(b, '}'))
		return nil
	}
	if err != nil {
		return err
	}
	c.sendPage(p.Items, func(out *pageWriter) { out.appendPage(p) })
	return nil
}

func (c *call) parsePullQuery() (q relay.PullQuery, err error) {
	got, err := c.queryParams("after", "limit", "max_bytes", "epoch", "wait")
	if err != nil {
		return q, err
	}
	var limit, wait int64
	for _, p := range []struct {
		name string
		to   *int64
	}{{"after", &q.After}, {"limit", &limit}, {"max_bytes", &q.MaxBytes}, {"wait", &wait}} {
		if *p.to, err = integerParam(got, p.name); err != nil {
			return q, err
		}
	}
	limits := c.relay.Limits()
	q.Limit = int(min(limit, limits.MaxPull))
	q.Wait = time.Duration(min(wait, limits.MaxWaitS)) * time.Second
	q.MaxBytes = cmp.Or(q.MaxBytes, relay.DefaultPageBytes)
	q.Epoch = got["epoch"]
	return q, nil
}

// readPage pulls within the memory budget for pages. The page counts against the
// budget until done is called, which is also required after an error.
func (c *call) readPage(q relay.PullQuery) (p relay.Page, done func(), err error) {
	if c.pageFits() {
		budget := &growingReservation{pageReservation: pageReservation{limiter: c.pages, memory: c.pageMemory, key: c.caller.Key}, now: c.now}
		p, err = c.relay.PullWithin(c.ctx, c.caller, q, budget)
		c.waited = budget.timeWaited()
		if !errors.Is(err, relay.ErrPageBudget) {
			return p, budget.shrinkTo(p.Items), err
		}
		budget.release()
		q.Wait = 0 // items are queued, so do not wait again
	}
	return c.queueForPage(q)
}

// queueForPage is readPage when memory is short. It waits for the memory before it
// reads the page, which takes more store reads.
func (c *call) queueForPage(q relay.PullQuery) (p relay.Page, done func(), err error) {
	held, err := c.reservePage()
	if err != nil {
		return p, func() {}, err
	}
	now := q
	now.Wait = 0
	p, err = c.relay.Pull(c.ctx, c.caller, now)
	if err != nil || len(p.Items) > 0 || q.Wait == 0 {
		return p, held.shrinkTo(p.Items), err
	}
	held.release() // a long poll must not hold page memory while it waits
	since := c.now()
	p, err = c.relay.Pull(c.ctx, c.caller, q)
	c.waited = c.now().Sub(since)
	if err != nil || len(p.Items) == 0 {
		return p, func() {}, err
	}
	if held, err = c.reservePage(); err != nil {
		return p, func() {}, err
	}
	return p, held.shrinkTo(p.Items), nil
}

func (p *pageWriter) appendPage(pg relay.Page) {
	p.b = wire.AppendString(append(p.b, `{"epoch":`...), pg.Epoch)
	p.b = appendInt(append(p.b, `,"head_seq":`...), pg.HeadSeq)
	p.b = append(p.b, `,"items":[`...)
	for i := range pg.Items {
		it := &pg.Items[i]
		p.b = appendComma(p.b, i)
		p.b = appendInt(append(p.b, `{"seq":`...), it.Seq)
		p.b = wire.AppendString(append(p.b, `,"kind":`...), it.Kind)
		p.b = wire.AppendString(append(p.b, `,"item_id":`...), it.ID)
		p.b = wire.AppendString(append(p.b, `,"sender_pubkey":`...), it.Sender.String())
		p.b = append(p.b, `,"wire_b64":"`...)
		p.appendBase64(it.Wire)
		p.b = append(p.b, `"}`...)
		p.flushIfFull()
	}
	p.b = appendInt(append(p.b, `],"last_seq":`...), pg.LastSeq)
	p.b = strconv.AppendBool(append(p.b, `,"more":`...), pg.More)
	p.b = append(p.b, '}')
}

func (c *call) handleAck() error {
	var q struct {
		Epoch   jsonField `json:"epoch"`
		Through jsonField `json:"through"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	// An epoch that is not a string is treated as a stale epoch.
	a, err := c.relay.Ack(c.ctx, c.caller, stringOrEmpty(q.Epoch), numberField(q.Through))
	if err != nil {
		return err
	}
	b := appendInt([]byte(`{"acked_through":`), a.AckedThrough)
	b = appendInt(append(b, `,"deleted":`...), a.Deleted)
	b = appendInt(append(b, `,"head_seq":`...), a.HeadSeq)
	c.sendResponse(http.StatusOK, append(b, '}'))
	return nil
}
