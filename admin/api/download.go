package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
)

// downloadPath is not among the routes, because its response is not JSON.
const downloadPath = "/v1/backups/download"

func (h *handler) serveDownload(w http.ResponseWriter, r *http.Request) {
	var a admin.DownloadAction
	if err := decodeBody(w, r, maxBody, &a); err != nil {
		h.writeResult(w, nil, err)
		return
	}
	prefixActor(&a, h.actorPrefix)
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // the deadline would cancel a long download
	out := &downloadWriter{ctx: r.Context(), w: w, timeout: h.timeouts.response}
	err := h.service.DownloadBackup(r.Context(), a, out)
	if err != nil && out.began {
		h.log.Warn("backup download failed; the client must download it again", "err", err)
		if errors.Is(err, backup.ErrBad) { // with the last bytes, the client finds the damage itself
			_ = http.NewResponseController(w).Flush() // fails only if the client has gone
		}
		panic(http.ErrAbortHandler) // so that the client does not accept a partial file
	}
	if err != nil {
		h.writeResult(w, nil, err)
	}
}

// downloadWriter is a response that may take any time, as long as it makes progress.
type downloadWriter struct {
	ctx     context.Context
	w       http.ResponseWriter
	timeout time.Duration
	length  int64 // 0 if unknown
	began   bool
}

// SetLength lets clients and proxies notice a response that ends early. service.Local calls it
// before the first Write.
func (d *downloadWriter) SetLength(n int64) { d.length = n }

func (d *downloadWriter) Write(p []byte) (int, error) {
	if d.ctx.Err() != nil {
		return 0, context.Cause(d.ctx)
	}
	if !d.began {
		d.began = true
		d.w.Header().Set("Content-Type", "application/octet-stream")
		d.w.Header().Set("Cache-Control", "no-store")
		if d.length > 0 {
			d.w.Header().Set("Content-Length", strconv.FormatInt(d.length, 10))
		}
	}
	// A full socket buffer can block a write for minutes on a slow link.
	_ = http.NewResponseController(d.w).SetWriteDeadline(time.Now().Add(10 * d.timeout))
	return d.w.Write(p)
}

// stallTimeout is how long a client waits for the next bytes of a download.
const stallTimeout = 2 * callTimeout

// DownloadBackup implements admin.API. It fails if the relay sends nothing for a minute.
func (c *Client) DownloadBackup(ctx context.Context, a admin.DownloadAction, w io.Writer) error {
	body, err := encodeJSON(a)
	if err != nil {
		return err
	}
	watched, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(stallTimeout, cancel)
	defer timer.Stop()
	err = c.copyResponse(watched, http.MethodPost, downloadPath, body, stallWriter{w, timer})
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return fmt.Errorf("the relay at %s sent nothing for %s", c.location, stallTimeout)
	}
	return err
}

// stallWriter restarts timer after each write. The time that a slow disk takes does not count.
type stallWriter struct {
	to    io.Writer
	timer *time.Timer
}

func (s stallWriter) Write(p []byte) (int, error) {
	s.timer.Stop()
	defer s.timer.Reset(stallTimeout)
	return s.to.Write(p)
}
