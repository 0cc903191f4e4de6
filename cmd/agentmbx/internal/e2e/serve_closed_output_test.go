package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"syscall"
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
				cmd := exec.Command(binary(t), "relay", "serve", "--store-dir", t.TempDir(), "--port", port)
				cmd.Env = append(os.Environ(), "MBX_LOG_FORMAT="+format)
				cmd.Stdout, cmd.Stderr = out, out
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
				ended := make(chan struct{})
				go func() { defer close(ended); _ = cmd.Wait() }()
				t.Cleanup(func() { _ = cmd.Process.Kill(); <-ended })
				await(t, "it serves", func() bool {
					resp, err := http.Get("http://127.0.0.1:" + port + "/v2/relay/info")
					if err == nil {
						resp.Body.Close()
					}
					return err == nil && resp.StatusCode == http.StatusOK
				})
				if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
					t.Fatal(err)
				}
				<-ended
				if cmd.ProcessState.ExitCode() != 0 {
					t.Errorf("got %s; want a clean stop", cmd.ProcessState)
				}
			})
		}
	}
}
