package cmdutil

import (
	"context"
	"fmt"
	"io"
	"net/http/httptrace"
	"sync"
	"time"
)

// NoticeDelay is how long a command waits for mail or input before it says so.
const NoticeDelay = time.Second

// NoticeSlowRequests returns a context whose HTTP requests report on w, once for each server,
// that they have waited for delay without a response.
func NoticeSlowRequests(ctx context.Context, w io.Writer, delay time.Duration) context.Context {
	n := &requestNotice{out: w, delay: delay, reported: map[string]bool{}}
	context.AfterFunc(ctx, n.stop)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:              n.start,
		GotFirstResponseByte: n.stop,
	})
}

// requestNotice follows the newest request. One that fails leaves it running, because the command
// then either ends or is still waiting for that server.
type requestNotice struct {
	out   io.Writer
	delay time.Duration

	mu       sync.Mutex
	timer    *time.Timer
	reported map[string]bool
}

func (n *requestNotice) start(server string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.timer != nil {
		n.timer.Stop()
	}
	n.timer = time.AfterFunc(n.delay, func() { n.report(server) })
}

func (n *requestNotice) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.timer != nil {
		n.timer.Stop()
	}
}

func (n *requestNotice) report(server string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.reported[server] {
		n.reported[server] = true
		fmt.Fprintln(n.out, "waiting for a response from "+Printable(server))
	}
}
