package progress

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// writePauses is the number of grace periods for which one write may block. Bytes that were
// written earlier can still be waiting in a socket buffer or a proxy.
const writePauses = 10

// Pool limits the memory held by transfers whose deadlines are extended, so
// that slow clients cannot starve the others. A transfer that does not fit
// keeps the deadline it has. Safe for concurrent use.
type Pool struct {
	limit int64
	mu    sync.Mutex
	used  int64
}

// NewPool returns a pool that admits half of a server's memory budget, or a
// single transfer of any size.
func NewPool(budget int64) *Pool { return &Pool{limit: budget / 2} }

// resizeReservation changes a reservation and reports whether the new size fits.
func (p *Pool) resizeReservation(from, to int64) bool {
	if from == to {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	others := p.used - from
	if to > from && others > 0 && others+to > p.limit {
		return false
	}
	p.used = others + to
	return true
}

// transfer is the state shared by Body and Response.
type transfer struct {
	meter
	rc       *http.ResponseController
	pool     *Pool
	reserved int64
}

func (t *transfer) reserveMemory(n int64) bool {
	if !t.pool.resizeReservation(t.reserved, n) {
		return false
	}
	t.reserved = n
	return true
}

// Release returns the transfer's reservation to the pool.
func (t *transfer) Release() { t.reserveMemory(0) }

// Body reads a request body and extends the read deadline as bytes arrive.
type Body struct {
	transfer
	r    io.Reader
	held func() int64
}

// Body starts reading r. held returns the memory that the request currently
// holds. The caller must call Release.
func (p *Pool) Body(rc *http.ResponseController, r io.Reader, grace time.Duration, held func() int64) *Body {
	_ = rc.SetReadDeadline(time.Now().Add(grace)) // not every ResponseWriter supports deadlines
	return &Body{transfer{meter: newMeter(grace, grace), rc: rc, pool: p}, r, held}
}

// Read returns an error matching os.ErrDeadlineExceeded if the client is too slow.
func (b *Body) Read(p []byte) (int, error) {
	n, err := b.r.Read(p[:min(len(p), maxRead)])
	left := b.addBytes(n)
	switch {
	case err == io.EOF:
		// net/http keeps reading to detect a disconnect, so a deadline would
		// cancel the request while it is being handled.
		_ = b.rc.SetReadDeadline(time.Time{})
	case err == nil && b.reserveMemory(b.held()):
		_ = b.rc.SetReadDeadline(time.Now().Add(left))
	}
	return n, err
}

// Response writes a response and extends the write deadline as bytes leave.
type Response struct {
	transfer
	w     io.Writer
	total time.Duration
	held  int64
}

// Response starts a response that holds held bytes of memory and may take at
// most total. The caller must call Release.
func (p *Pool) Response(w http.ResponseWriter, grace, total time.Duration, held int64) *Response {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(min(grace, total)))
	return &Response{transfer{meter: newMeter(grace, writePauses*grace), rc: rc, pool: p}, w, total, held}
}

// maxWrite limits one write to 16 seconds at the minimum rate.
const maxWrite = 128 << 10

// Write returns an error matching os.ErrDeadlineExceeded if the client is too slow.
func (r *Response) Write(p []byte) (written int, err error) {
	for written < len(p) {
		n, err := r.w.Write(p[written:min(len(p), written+maxWrite)])
		written += n
		if err != nil {
			return written, err
		}
		left := min(r.addBytes(n), r.total-time.Since(r.start))
		if r.reserveMemory(r.held) {
			_ = r.rc.SetWriteDeadline(time.Now().Add(left))
		}
	}
	return written, nil
}
