// Package clickhousetest runs a real ClickHouse for tests: the installed clickhouse-server,
// or the chdb engine if MBX_TEST_CHDB is the path of .ci/services/clickhouse/server.js.
package clickhousetest

import (
	"bufio"
	"bytes"
	_ "embed"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Required is an environment variable. When it is "required", a test fails instead of
// skipping if ClickHouse is not installed.
const Required = "MBX_TEST_CLICKHOUSE"

const chdbVariable = "MBX_TEST_CHDB"

// User and Password are the server's login. The password contains characters that a URL
// must escape.
const (
	User     = "relay"
	Password = "s/e:c@r%e t"
)

// Server is a ClickHouse server on a loopback port, with its own data folder.
type Server struct {
	t       testing.TB
	script  string // runs chdb; empty for clickhouse-server
	dir     string
	address string
	cmd     *exec.Cmd
	input   io.Closer     // closing it stops the server
	ended   chan struct{} // closed when the server has exited
}

//go:embed config.xml
var config string

//go:embed users.xml
var users string

//go:embed serve.sh
var serve string

// Start runs a server for a test. The test is skipped if no server is installed.
func Start(t testing.TB) *Server {
	t.Helper()
	return StartWithProfiles(t, nil)
}

// StartWithProfiles is like Start, and adds a user without a password for each profile.
// A key is the user's name, and its value is the XML content of the settings profile.
func StartWithProfiles(t testing.TB, profiles map[string]string) *Server {
	t.Helper()
	return start(t, os.Getenv(chdbVariable), profiles)
}

func start(t testing.TB, script string, profiles map[string]string) *Server {
	t.Helper()
	if _, err := exec.LookPath("clickhouse-server"); err != nil && script == "" {
		if os.Getenv(Required) == "required" {
			t.Fatalf("install clickhouse-server: %v", err)
		}
		// make test needs only Go. CI and make integration set Required, so they never skip.
		t.Skipf("clickhouse-server is not installed: make integration installs it and runs this test, with %s=required", Required)
	}
	port := testkit.ReservePort(t) // the server does not accept port 0, and keeps its address in a restart
	s := &Server{t: t, script: script, dir: t.TempDir(), address: port.Addr()}
	s.writeFile("config.xml", strings.NewReplacer("PORT", port.String(), "DIR", s.dir).Replace(config))
	xml := users
	for name, settings := range profiles {
		xml = strings.NewReplacer(
			"</profiles>", fmt.Sprintf("<%[1]s>%[2]s</%[1]s></profiles>", name, settings),
			"</users>", fmt.Sprintf("<%[1]s><password></password><networks><ip>127.0.0.1</ip></networks><profile>%[1]s</profile><quota>default</quota></%[1]s></users>", name),
		).Replace(xml)
	}
	s.writeFile("users.xml", xml)
	s.Start()
	t.Cleanup(s.Stop)
	return s
}

func (s *Server) writeFile(name, text string) {
	s.t.Helper()
	testkit.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

// Start restarts the server after Stop and waits until it is ready.
func (s *Server) Start() {
	s.t.Helper()
	program := []string{"clickhouse-server"}
	if s.script != "" {
		program = []string{"node", s.script}
	}
	cmd := exec.Command("sh", slices.Concat([]string{"-c", serve, "sh"}, program, []string{"--config-file=" + filepath.Join(s.dir, "config.xml")})...)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH"), "TZ=UTC"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must reach only the test
	in, err := cmd.StdinPipe()
	testkit.NoError(s.t, err)
	out, err := cmd.StdoutPipe()
	testkit.NoError(s.t, err)
	cmd.Stderr = cmd.Stdout
	testkit.NoError(s.t, cmd.Start())
	s.cmd, s.input, s.ended = cmd, in, make(chan struct{})
	ready, output := make(chan struct{}), new(bytes.Buffer)
	go func() {
		defer close(s.ended)
		lines := bufio.NewScanner(out)
		for up := false; lines.Scan(); {
			if !up {
				output.Write(append(lines.Bytes(), '\n'))
			}
			if !up && strings.Contains(lines.Text(), "Ready for connections") {
				up = true
				close(ready)
			}
		}
	}()
	select {
	case <-ready:
	case <-s.ended:
		s.t.Fatalf("ClickHouse did not start\n%s", output)
	case <-time.After(5 * time.Minute):
		s.Stop()
		s.t.Fatalf("ClickHouse is not ready after five minutes\n%s", output)
	}
}

// Stop shuts the server down cleanly and waits until it has exited.
func (s *Server) Stop() {
	_ = s.input.Close() // it may already be closed
	<-s.ended
	_ = s.cmd.Wait()
}

// DSN returns the URL for User and a database.
func (s *Server) DSN(database string) string {
	return (&url.URL{Scheme: "http", User: url.UserPassword(User, Password), Host: s.address, Path: "/" + database}).String()
}

// Query runs a statement and returns its output.
func (s *Server) Query(statement string) string {
	s.t.Helper()
	req, err := http.NewRequest(http.MethodPost, "http://"+s.address+"/", strings.NewReader(statement))
	testkit.NoError(s.t, err)
	req.Close = true // an open connection would delay Stop
	req.Header.Set("X-ClickHouse-User", User)
	req.Header.Set("X-ClickHouse-Key", Password)
	resp, err := http.DefaultClient.Do(req)
	testkit.NoError(s.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatalf("%s: got %d, %v\n%s", statement, resp.StatusCode, err, body)
	}
	return strings.TrimSpace(string(body))
}
