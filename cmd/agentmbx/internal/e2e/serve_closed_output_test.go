package e2e

import (
	"net/http"
	"os"
	"testing"
)

// The relay keeps serving even if it cannot write its output.
func TestServeWithClosedOutput(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func() (*os.File, error){
		"a full disk": func() (*os.File, error) { return os.OpenFile("/dev/full", os.O_WRONLY, 0) },
		"a reader that is gone": func() (*os.File, error) {
			r, w, err := os.Pipe()
			if err == nil {
				err = r.Close()
			}
			return w, err
		},
	} {
		for _, format := range []string{"text", "json"} {
			t.Run(name+", "+format, func(t *testing.T) {
				t.Parallel()
				out, err := open()
				if os.IsNotExist(err) {
					t.Skip("no /dev/full here")
				}
				if err != nil {
					t.Fatal(err)
				}
				defer out.Close()
				port := quietPort(t)
				cmd := plainProgram(t, []string{"MBX_LOG_FORMAT=" + format}, "relay", "serve", "--store-dir", t.TempDir(), "--port", port)
				cmd.Stdout, cmd.Stderr = out, out
				p := launch(t, cmd)
				p.WaitUntil("it serves", func() bool { return statusOf("http://127.0.0.1:"+port+"/v2/relay/info") == http.StatusOK })
				p.Stop()
			})
		}
	}
}
