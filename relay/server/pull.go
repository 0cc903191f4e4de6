package server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/internal/connlimit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// parkAfter is how long a long poll waits in its handler. A busy host usually has mail by
// then, which saves the work of parking its connection.
const parkAfter = 20 * time.Millisecond

// parkedPull is all that remains of a request while its connection is parked.
type parkedPull struct {
	*relay.Poll
	id           string
	key          wire.PublicKey
	began, since time.Time // the starts of the request and of its wait

	stream     *connlimit.Stream // nil unless it is a streamed poll
	afterError relay.Page        // ends a streamed poll that can no longer send a status
}

func (c *call) handlePull() error {
	q, stream, err := c.parsePullQuery()
	if err != nil {
		return err
	}
	c.releaseBody() // a long poll must not hold body memory while it waits
	c.conn.ExpectMore()
	return c.servePull(&parkedPull{Poll: c.relay.StartPoll(c.caller, q), id: c.id, key: c.caller.Key, began: c.began}, stream)
}

// resumePull continues a parked request. Its next read checks the caller's access again.
func (c *call) resumePull(pull *parkedPull) error {
	c.id, c.began, c.caller.Key, c.authenticated = pull.id, pull.began, pull.key, true
	c.streaming = pull.stream.HasBegun()
	c.conn.ExpectMore()
	return c.servePull(pull, streamRequest{})
}

func (c *call) servePull(pull *parkedPull, stream streamRequest) error {
	p, err := c.awaitPage(pull, stream)
	if c.streaming && err != nil && c.ctx.Err() == nil && !errors.Is(err, relay.ErrPollClosed) {
		c.logFault(err)
		p, err = pull.afterError, nil // the next request gets the status
	}
	if e, ok := errors.AsType[*relay.Error](err); ok && e.Kind == relay.Conflict && e.At != nil {
		b := wire.AppendString([]byte(`{"error":`), e.Text)
		b = wire.AppendString(append(b, `,"epoch":`...), e.At.Epoch)
		c.sendResponse(http.StatusConflict, append(b, '}'))
		return nil
	}
	if errors.Is(err, relay.ErrPollClosed) {
		c.clientClosed, err = true, errClientClosed
	}
	if err != nil && c.status != 0 { // the client has left a streamed poll
		c.clientClosed = true
		return nil
	}
	if err == nil && !c.parked {
		c.sendPage(func(out *pageWriter) { out.appendPage(p) })
	}
	return err
}

// awaitPage returns the page that ends a pull, or parks the request.
func (c *call) awaitPage(pull *parkedPull, stream streamRequest) (relay.Page, error) {
	defer func() {
		if !c.parked {
			pull.Close()
			if !pull.since.IsZero() {
				c.waited = c.now().Sub(pull.since)
			}
		}
	}()
	for {
		page, done, err := c.readPage(pull.Poll)
		if done {
			return page, err
		}
		c.releaseResponse()
		c.stopWork()
		if pull.since.IsZero() {
			pull.since = c.now()
			c.startStream(pull, stream, page)
		}
		brief, cancel := context.WithTimeout(c.ctx, parkAfter)
		err = pull.Wait(brief)
		cancel()
		if err == nil {
			continue
		}
		if c.parked = c.status == 0 && c.conn.Park(c.w, c.r, c.path, pull); c.parked {
			return page, nil
		}
		if err := c.waitInHandler(pull); err != nil {
			return page, err
		}
	}
}

func (c *call) parsePullQuery() (q relay.PullQuery, stream streamRequest, err error) {
	got, err := c.queryParams("after", "limit", "max_bytes", "epoch", "wait", "watch", "stream", "info_tag", "peers_tag", "jobs_tag")
	if err != nil {
		return q, stream, err
	}
	var limit, wait, length int64
	for _, p := range []struct {
		name string
		to   *int64
	}{{"after", &q.After}, {"limit", &limit}, {"max_bytes", &q.MaxBytes}, {"wait", &wait}, {"stream", &length}} {
		if *p.to, err = integerParam(got, p.name); err != nil {
			return q, stream, err
		}
	}
	limits := c.relay.Limits()
	q.Limit = int(min(limit, limits.MaxPull))
	q.Wait = time.Duration(min(wait, limits.MaxWaitS)) * time.Second
	q.MaxBytes = cmp.Or(q.MaxBytes, relay.DefaultPageBytes)
	q.Version = c.hostVersion()
	q.Epoch, q.WatchInfo = got["epoch"], got["watch"] == "info"
	if q.WatchInfo {
		q.WatchPeers = got["peers_tag"] != ""
		q.WatchJobs, q.JobsTag = got["jobs_tag"] != "", got["jobs_tag"]
		stream = streamRequest{time.Duration(min(length, limits.StreamSeconds())) * time.Second, q.Wait, got["info_tag"], got["peers_tag"]}
	}
	return q, stream, nil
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
	if pg.InfoTag != "" {
		p.b = wire.AppendString(append(p.b, `,"info_tag":`...), pg.InfoTag)
	}
	if pg.PeersTag != "" {
		p.b = wire.AppendString(append(p.b, `,"peers_tag":`...), pg.PeersTag)
	}
	if pg.JobsTag != "" {
		p.b = wire.AppendString(append(p.b, `,"jobs_tag":`...), pg.JobsTag)
	}
	p.b = append(p.b, '}')
}
