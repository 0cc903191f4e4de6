package e2e

import (
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestRelayInitAsks(t *testing.T) {
	t.Parallel()
	bucket := s3test.Start(t)
	_, hookURL := startWebhook(t)
	for last, code := range map[string]int{hookURL + "\n": 0, "\x03": 3} {
		o := newOperator(t)
		p, terminal := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "init", "--store-dir", o.dir)
		conn, err := terminal.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		echoes := func() (on bool) {
			_ = conn.Control(func(fd uintptr) {
				state, err := unix.IoctlGetTermios(int(fd), unix.TCGETS)
				on = err == nil && state.Lflag&unix.ECHO != 0
			})
			return on
		}
		seen := 0
		for _, step := range [][2]string{
			{"https://relay.example: ", "relay.example\n"}, {"https://relay.example: ", " " + o.url + "/ \n"},
			{"(empty for none): ", bucketURL + "\n"}, {"Amazon S3): ", bucket.URL + "\n"}, {"default): ", "\n"},
			{"ID (not shown): ", s3test.AccessKeyID + "\n"}, {"key (not shown): ", s3test.SecretAccessKey + "\n"},
			{"(empty for none): ", "webhook\n"}, {"channel (not shown): ", last},
		} {
			testkit.WaitUntil(t, "the question "+step[0], func() bool {
				return strings.HasSuffix(p.Output.String()[seen:], step[0]) && echoes() != strings.Contains(step[0], "not shown")
			})
			seen = len(p.Output.String())
			if _, err := terminal.WriteString(step[1]); err != nil {
				t.Fatal(err)
			}
		}
		got := p.Wait()
		text := p.Output.String()
		if got != code || !echoes() || strings.Contains(text, "s3cret") || strings.Contains(text, s3test.SecretAccessKey) {
			t.Fatalf("got exit code %d, echo %v; want %d, the echo on and no secret:\n%s", got, echoes(), code, text)
		}
		if code != 0 {
			o.wantNothingSaved()
			continue
		}
		o.run(nil, "config", "check", "--probe").want(t, 0, "bucket: ok\nalert channel ops: ok\n")
	}
}
