package server

import (
	"context"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/internal/connlimit"
)

// A streamed poll is a long poll that sends a keep-alive instead of an empty page, and goes on waiting.
// Until the first keep-alive it is like any other. After that its status is 200, whatever happens.

// streamRequest is a host's request for a streamed poll.
type streamRequest struct {
	length, interval  time.Duration // length is 0 for a plain poll
	infoTag, peersTag string        // the last ones that the host has seen
}

// minKeepAlive is the shortest time between two keep-alives. Tests lower it.
var minKeepAlive = 5 * time.Second

var noProxyBuffering = []string{"no"}

// startStream makes pull a streamed poll if its host asked for that. A host that has yet to learn of a change
// gets a plain poll, which reports a change sooner. first is the poll's first page, which is empty.
func (c *call) startStream(pull *parkedPull, r streamRequest, first relay.Page) {
	if r.length <= r.interval || r.interval < minKeepAlive || r.infoTag != first.InfoTag {
		return
	}
	if first.PeersTag != "" && r.peersTag != first.PeersTag {
		return
	}
	pull.Extend(r.length)
	id := c.id // the stream must not keep the call in memory
	pull.stream = &connlimit.Stream{
		Interval: r.interval, Alive: pull.RecordKeepAlive, SetHeader: func(h http.Header) { setStreamHeader(h, id) },
		Problem: c.relay.StoreProblem, // a replica without its database cannot know that the queue is empty
	}
	pull.stream.Schedule()
	// Without tags, this page makes the host ask for the info.
	pull.afterError = relay.Page{Epoch: first.Epoch, HeadSeq: first.HeadSeq, LastSeq: first.LastSeq}
}

func setStreamHeader(h http.Header, requestID string) {
	setCommonHeader(h, requestID)
	h["X-Accel-Buffering"] = noProxyBuffering // for nginx
}

// Stream implements connlimit.Streamer.
func (p *parkedPull) Stream() *connlimit.Stream { return p.stream }

// waitInHandler waits like Poll.Wait for a request that cannot be parked, and sends its keep-alives.
func (c *call) waitInHandler(pull *parkedPull) error {
	stream := pull.stream
	for stream.IsDueBefore(pull.Deadline()) {
		untilNext, cancel := context.WithDeadline(c.ctx, stream.Next)
		err := pull.Wait(untilNext)
		cancel()
		if err == nil || c.ctx.Err() != nil {
			return c.ctx.Err()
		}
		if stream.Problem() != nil {
			pull.Expire()
			return nil
		}
		c.streaming = true
		if c.status == 0 {
			c.writeHeader(http.StatusOK, -1)
		}
		_ = c.rc.SetWriteDeadline(time.Now().Add(c.times.Write)) // not every ResponseWriter supports deadlines
		if _, err := c.w.Write([]byte(connlimit.KeepAlive)); err != nil {
			return relay.ErrPollClosed
		}
		_ = c.rc.Flush() // a broken connection cancels c.ctx; without flushing, the host stops asking for streams
		c.conn.Working()
		stream.RecordKeepAlive()
	}
	return pull.Wait(c.ctx)
}
