package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// sameFilePath is served only on the socket, where the caller and the relay share a kernel.
const sameFilePath = "/v1/files/same"

// fileQuery describes the file that the caller has at Path.
type fileQuery struct {
	Path   string `json:"path"`
	ID     string `json:"id"`
	Access uint32 `json:"access"` // as for access(2)
}

// fileID is the same for one file in every mount namespace.
func fileID(info fs.FileInfo) string {
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

func (h *handler) serveSameFile(w http.ResponseWriter, r *http.Request) {
	var q fileQuery
	if err := decodeBody(w, r, maxBody, &q); err != nil {
		h.writeResult(w, nil, err)
		return
	}
	info, err := os.Stat(q.Path)
	h.writeResult(w, err == nil && fileID(info) == q.ID && unix.Access(q.Path, q.Access) == nil, nil)
}

// OverSocket reports whether c uses an admin socket on this machine, and not TCP or a tunnel.
func (c *Client) OverSocket() bool { return c.token == "" && c.tunnel == nil }

// SharesPath reports whether path names the same file or folder for the relay as for this
// process, and the relay may read that file or write to that folder. That is not so if
// it has a private /tmp, runs in a container or lacks the permission. Only the socket serves this call.
func (c *Client) SharesPath(ctx context.Context, path string) (shared bool, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return false, err
	}
	q := fileQuery{path, fileID(info), unix.R_OK}
	if info.IsDir() {
		q.Access |= unix.W_OK | unix.X_OK
	}
	body, err := encodeJSON(q)
	if err != nil {
		return false, err
	}
	bounded, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	resp, err := c.sendRequest(bounded, http.MethodPost, sameFilePath, body)
	if err != nil {
		return false, c.transportError(ctx, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, err := readResponse(resp)
		return false, errors.Join(c.responseError(resp, text), err)
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, maxSmallResponse)).Decode(&shared)
	return shared, err
}

// RelayFolder returns the path by which the relay on the socket knows the store's
// folder. In a container it may differ from [Client.Location].
func (c *Client) RelayFolder(ctx context.Context) (string, error) {
	if _, err := readAddressFile(filepath.Join(c.location, addressName)); err == nil { // the socket is elsewhere
		return c.location, nil
	}
	conn, err := dialSocket(ctx, c.location)
	if err != nil {
		return "", err
	}
	return filepath.Dir(conn.RemoteAddr().String()), conn.Close()
}
