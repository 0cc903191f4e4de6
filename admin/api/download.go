package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// downloadPath is not among the routes, because its response is not JSON.
const downloadPath = "/v1/backups/download"

func (h *handler) download(w http.ResponseWriter, r *http.Request) {
	var a admin.DownloadAction
	if err := decodeBody(w, r, maxBody, &a); err != nil {
		h.reply(w, nil, err)
		return
	}
	d, ok := h.service.(admin.Downloader)
	if !ok {
		h.reply(w, nil, fmt.Errorf("%w: this relay does not support backup downloads", admin.ErrRefused))
		return
	}
	prefixActor(&a, h.from(r))
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // it would cancel a long download
	out := &download{w: w, timeout: h.times.answer}
	err := d.DownloadBackup(r.Context(), a, out)
	if err != nil && out.began {
		h.log.Warn("backup download failed; the client must download it again", "err", err)
		panic(http.ErrAbortHandler) // so that the client does not accept a partial file
	}
	if err != nil {
		h.reply(w, nil, err)
	}
}

// download is a response that may take any time, as long as it makes progress.
type download struct {
	w       http.ResponseWriter
	timeout time.Duration
	began   bool
}

func (d *download) Write(p []byte) (int, error) {
	if !d.began {
		d.began = true
		d.w.Header().Set("Content-Type", "application/octet-stream")
		d.w.Header().Set("Cache-Control", "no-store")
	}
	// A full socket buffer can block a write for minutes on a slow link.
	_ = http.NewResponseController(d.w).SetWriteDeadline(time.Now().Add(10 * d.timeout))
	return d.w.Write(p)
}

// DownloadBackup implements admin.Downloader.
func (c *Client) DownloadBackup(ctx context.Context, a admin.DownloadAction, w io.Writer) error {
	body, err := encode(a)
	if err != nil {
		return err
	}
	return c.stream(ctx, http.MethodPost, downloadPath, body, w)
}

// stream copies the response to a request to w.
func (c *Client) stream(ctx context.Context, method, path string, body []byte, w io.Writer) error {
	resp, err := c.send(ctx, method, path, body)
	if err != nil {
		return c.failed(ctx, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		b, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
		if err != nil {
			return c.failed(ctx, err)
		}
		return c.refusal(resp, b)
	}
	if _, err := io.Copy(w, resp.Body); err != nil {
		return c.failed(ctx, err)
	}
	return nil
}
