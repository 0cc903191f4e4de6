package api

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// A slow download continues, and one that stalls fails.
func TestStalledDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		go io.Copy(io.Discard, far)
		go func() {
			for _, part := range []string{"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na", "b", "c"} {
				time.Sleep(stallTimeout - time.Second) // on synctest's clock
				_, _ = io.WriteString(far, part)
			}
		}()
		c := At("relay")
		c.http.Transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) { return near, nil }
		var got strings.Builder
		err := c.DownloadBackup(t.Context(), admin.DownloadAction{}, &got)
		if got.String() != "abc" || err == nil || !strings.Contains(err.Error(), "sent nothing") {
			t.Errorf("got %q, %v; want abc and then a timeout", got.String(), err)
		}
	})
}
