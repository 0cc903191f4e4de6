package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// answerInit runs "relay init" on a terminal. Each step is the end of a question, and its answer.
func (o operator) answerInit(t *testing.T, steps ...[2]string) (code int, output string) {
	t.Helper()
	return answerInitWith(t, []string{"--store-dir", o.dir}, steps)
}

func answerInitWith(t *testing.T, flags []string, steps [][2]string) (code int, output string) {
	t.Helper()
	p, terminal := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, append([]string{"relay", "init"}, flags...)...)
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
	for _, step := range steps {
		testkit.WaitUntil(t, "the question "+step[0], func() bool {
			return strings.HasSuffix(p.Output.String()[seen:], step[0]) && echoes() != strings.Contains(step[0], "not shown")
		})
		seen = len(p.Output.String())
		if _, err := terminal.WriteString(step[1]); err != nil {
			t.Fatal(err)
		}
	}
	code, output = p.Wait(), p.Output.String()
	if !echoes() || strings.Contains(output, "s3cret") || strings.Contains(output, s3test.SecretAccessKey) {
		t.Fatalf("got echo %v; want it on, and no secret:\n%s", echoes(), output)
	}
	return code, output
}

func TestRelayInitAsks(t *testing.T) {
	t.Parallel()
	bucket := s3test.Start(t)
	_, hookURL := startWebhook(t)
	for last, want := range map[string]int{hookURL + "\n\x04": 0, "\x03": 3, "\x04": 3} {
		o := newOperator(t)
		code, output := o.answerInit(t, [][2]string{
			{"https://relay.example: ", "relay.example\n"}, {"https://relay.example: ", " " + o.url + "/ \n"},
			{"(empty for none): ", bucketURL + "\n"}, {"Amazon S3): ", bucket.URL + "\n"}, {"default): ", "\n"},
			{"ID (not shown): ", s3test.AccessKeyID + "\n"}, {"key (not shown): ", s3test.SecretAccessKey + "\n"},
			{"(empty for none): ", "webhook\n"}, {"channel (not shown): ", last},
		}...)
		if code != want {
			t.Fatalf("got exit code %d; want %d:\n%s", code, want, output)
		}
		if code != 0 {
			o.wantNothingSaved()
			continue
		}
		o.run(nil, "config", "check", "--probe").want(t, 0, "bucket: ok\nalert channel ops: ok\n")
	}
}

// After a failed probe, the operator types only the answer that was wrong.
func TestRelayInitKeepsItsAnswers(t *testing.T) {
	t.Parallel()
	bucket, o := s3test.Start(t), newOperator(t)
	_, hookURL := startWebhook(t)
	code, output := o.answerInit(t, [][2]string{
		{"https://relay.example: ", o.url + "\n"}, {"(empty for none): ", bucketURL + "\n"}, {"Amazon S3): ", bucket.URL + "\n"}, {"default): ", "\n"},
		{"ID (not shown): ", "mistyped\n"}, {"key (not shown): ", s3test.SecretAccessKey + "\n"},
		{"(empty for none): ", "webhook\n"}, {"channel (not shown): ", hookURL + "\n"},
		{"none (not shown): ", hookURL + "\n"}, {"invites): ", "\n"},
	}...)
	kept := filepath.Join(o.dir, ".init-answers")
	if info, err := os.Stat(kept); code != 5 || err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("got exit code %d, %v; want 5 and the answers in a private file:\n%s", code, err, output)
	}
	o.run(nil, "serve", "--port", "0").want(t, 2, "relay init did not finish")
	o.run(nil, "config", "check").want(t, 2, "relay init did not finish")
	o.run([]string{"MBX_RELAY_AUTHORITY=host-key"}, "config", "check").want(t, 0, "valid")
	code, output = o.answerInit(t, [][2]string{
		{"[" + o.url + "]: ", "\n"}, {"[" + bucketURL + "]: ", "\n"}, {"[" + bucket.URL + "]: ", "\n"}, {"default): ", "\n"},
		{"ID (not shown) [as before]: ", s3test.AccessKeyID + "\n"}, {"key (not shown) [as before]: ", "\n"}, {"[webhook]: ", "-\n"},
		{"none (not shown) [as before]: ", "\x04"},
	}...)
	if _, err := os.Stat(kept); code != 0 || err == nil {
		t.Fatalf("got exit code %d, %v; want 0 and the answers removed:\n%s", code, err, output)
	}
	if got := o.run(nil, "config", "show", "--only-set"); !strings.Contains(got.out, bucketURL) || strings.Contains(got.out, "alerts") || strings.Contains(got.out, "bind") {
		t.Errorf("got\n%s\nwant the bucket, no alert channel and no default", got.out)
	}
	o.run(nil, "config", "show", "--only-set").want(t, 0, "heartbeat_url")
}

func TestExistingRelayStartsDespiteAFailedInit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, dir).Stop()
	if err := os.WriteFile(filepath.Join(dir, ".init-answers"), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	runProgram(t, nil, "relay", "config", "check", "--store-dir", dir).want(t, 0, "valid")
	serve(t, dir).Stop()
}

func TestRelayInitAsksAll(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	code, output := answerInitWith(t, []string{"--store-dir", o.dir, "--port", o.url[strings.LastIndex(o.url, ":")+1:]}, [][2]string{
		{"https://relay.example: ", "https://relay.example\n"}, {"PREFIX (empty for none): ", "\n"}, {"webhook (empty for none): ", "\n"},
		{"(not shown): ", "s3cret\n"}, {"(not shown): ", "http://127.0.0.1:1/s3cret\n"},
		{"invites): ", "\n"}, {"for no): ", "No\n"},
	})
	got := o.run(nil, "config", "show", "--only-set").out
	if code != 0 || strings.Contains(got, "cloudflare") {
		t.Fatalf("got exit code %d and\n%s\nwant 0 and no proxy:\n%s", code, got, output)
	}
	wantSubstrings(t, got, "heartbeat_url", "approval")
}

func TestRelayInitDefaultsMatchAScript(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	first := [][2]string{{"https://relay.example: ", o.url + "\n"}, {"PREFIX (empty for none): ", "\n"}, {"webhook (empty for none): ", "\n"}}
	var want []string
	for _, steps := range [][][2]string{
		nil,
		append(first, [2]string{"(not shown): ", "\x04"}),
		append(first, [][2]string{{"(not shown): ", "\n"}, {"invites): ", "\n"}}...),
	} {
		dir := filepath.Join(t.TempDir(), "relay")
		flags := []string{"--store-dir", dir}
		if steps == nil {
			flags = append(flags, "--public-url", o.url)
		}
		if code, output := answerInitWith(t, flags, steps); code != 0 {
			t.Fatalf("got exit code %d; want 0:\n%s", code, output)
		}
		got := strings.Fields(strings.ReplaceAll(runProgram(t, nil, "relay", "config", "show", "--only-set", "--store-dir", dir).out, dir, ""))
		if steps == nil {
			want = got
		}
		if !slices.Contains(got, "approval") || !slices.Equal(got, want) {
			t.Errorf("after %q: got %q; want %q", steps, got, want)
		}
	}
}

func TestRailwayInitAsks(t *testing.T) {
	f := newLinkedFolder(t)
	for _, variable := range f.env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	_, hookURL := startWebhook(t)
	const issuer = "http://127.0.0.1:1"
	code, output := answerInitWith(t, []string{"--railway", "--key", f.dir + "/relay.key", "--identity", f.dir + "/backup.key"}, [][2]string{
		{"https://relay.example: ", "https://relay.example\n"}, {"project (empty for none): ", "None\n"}, {"project (empty for none): ", "backups\n"},
		{"webhook (empty for none): ", "webhook\n"}, {"channel (not shown): ", "s3cret\n"},
		{"channel (not shown): ", hookURL + "\n"}, {"none (not shown): ", hookURL + "x\b\n"},
		{"invites): ", issuer + "\n"}, {"list (empty for none): ", issuer + "/deny\n"}, {"for no): ", "yes\n"},
	})
	if code != 0 {
		t.Fatalf("got exit code %d; want 0:\n%s", code, output)
	}
	f.wantVariables(map[string]string{"MBX_BACKUP_URL": "s3://${{backups.BUCKET}}/relay", "MBX_HEARTBEAT_URL": hookURL,
		"MBX_RELAY_AUTHORITY": "jwks", "MBX_RELAY_DENY_URL": issuer + "/deny", "MBX_RELAY_TRUST_PROXY": "cloudflare"})
}
