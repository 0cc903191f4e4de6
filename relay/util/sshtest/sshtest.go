// Package sshtest serves SSH on loopback with OpenSSH's sshd, which has its own keys and
// configuration in a temporary folder. It is only for tests.
package sshtest

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Server runs an sshd for each connection, as inetd does, so that a test can count and cut them.
type Server struct {
	User, Port string
	// Home is the HOME of commands on the server, and Bin comes first in their PATH.
	Home, Bin string
	// ClientBin has an ssh that runs the real one with ClientConfig instead of the user's files. There,
	// the host "server" is this one. KnownHosts has its key.
	ClientBin, ClientConfig, KnownHosts string

	t   testing.TB
	dir string

	mu    sync.Mutex
	links []*net.TCPConn
}

// Start serves until the test ends. env is added to the variables of commands on the server. If
// OpenSSH is missing, Start skips the test, or fails it if MBX_TEST_SSH=required.
func Start(t testing.TB, env ...string) *Server {
	t.Helper()
	ssh, sshd, dir := findProgram(t, "ssh"), findProgram(t, "/usr/sbin/sshd"), t.TempDir()
	l := testkit.Must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	s := &Server{t: t, dir: dir, User: testkit.Must(user.Current()).Username, Port: fmt.Sprint(l.Addr().(*net.TCPAddr).Port),
		Home: dir + "/home", Bin: dir + "/bin", ClientBin: dir + "/client", ClientConfig: dir + "/ssh_config", KnownHosts: dir + "/known_hosts"}
	testkit.NoError(t, os.Mkdir(s.Home, 0o700), os.Mkdir(s.Bin, 0o700), os.Mkdir(s.ClientBin, 0o700))
	if os.Geteuid() == 0 { // sshd then requires this empty folder, which its service would create
		testkit.NoError(t, os.MkdirAll("/run/sshd", 0o755))
	}
	for _, key := range []string{"host_key", "user_key"} {
		testkit.NoError(t, exec.Command(findProgram(t, "ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, key)).Run())
	}
	env = append(env, "HOME="+s.Home, "PATH="+s.Bin+":/usr/bin:/bin")
	s.write(dir+"/sshd_config", fmt.Sprintf(serverConfig, dir, `"`+strings.Join(env, `" "`)+`"`))
	s.write(s.ClientConfig, fmt.Sprintf(clientConfig, dir, s.Port, s.User))
	s.write(s.KnownHosts, "server "+string(testkit.Must(os.ReadFile(dir+"/host_key.pub"))))
	s.Script(s.ClientBin+"/ssh", fmt.Sprintf(`echo $$ >>'%s/clients'; exec '%s' -F '%s' "$@"`, dir, ssh, s.ClientConfig))

	var running sync.WaitGroup
	accepting := make(chan struct{})
	go func() {
		defer close(accepting)
		for {
			link, err := l.AcceptTCP()
			if err != nil {
				return // the test has ended
			}
			s.mu.Lock()
			s.links = append(s.links, link)
			s.mu.Unlock()
			running.Go(func() { s.serve(sshd, link) })
		}
	}()
	t.Cleanup(func() {
		testkit.NoError(t, l.Close())
		<-accepting
		s.DropLinks()
		running.Wait()
	})
	return s
}

const serverConfig = `HostKey "%[1]s/host_key"
AuthorizedKeysFile "%[1]s/user_key.pub"
StrictModes no
PasswordAuthentication no
KbdInteractiveAuthentication no
PermitUserRC no
SetEnv %[2]s
`

// clientConfig sends every destination to loopback.
const clientConfig = `Host server
Port %[2]s
Host *
HostName 127.0.0.1
HostKeyAlias server
User %[3]s
IdentityFile "%[1]s/user_key"
IdentityAgent none
UserKnownHostsFile "%[1]s/known_hosts"
GlobalKnownHostsFile /dev/null
`

func findProgram(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil && os.Getenv("MBX_TEST_SSH") == "required" {
		t.Fatal(err)
	} else if err != nil {
		t.Skipf("requires OpenSSH's client and server: %v", err)
	}
	return path
}

func (s *Server) serve(sshd string, link *net.TCPConn) {
	defer link.Close()
	socket, err := link.File()
	if err != nil {
		s.t.Error(err)
		return
	}
	defer socket.Close()
	cmd := exec.Command(sshd, "-i", "-f", s.dir+"/sshd_config", "-E", s.dir+"/sshd.log")
	cmd.Stdin, cmd.Stdout = socket, socket
	if err := cmd.Run(); cmd.ProcessState == nil { // sshd also fails whenever a client leaves
		s.t.Error(err)
	}
}

func (s *Server) write(path, text string) {
	s.t.Helper()
	testkit.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
}

// Script writes a shell script. A shell writes it, because a child that another test is starting
// could inherit the open file, and so make it "busy".
func (s *Server) Script(path, text string) {
	s.t.Helper()
	testkit.NoError(s.t, exec.Command("/bin/sh", "-c", `printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod 700 "$1"`, "sh", path, text).Run())
}

// ClientPath returns a PATH for a client.
func (s *Server) ClientPath() string { return s.ClientBin + ":" + cmp.Or(os.Getenv("PATH"), "/bin") }

// Clients returns the process IDs of every ssh that was started from ClientBin.
func (s *Server) Clients() []string {
	ids, err := os.ReadFile(s.dir + "/clients")
	if !os.IsNotExist(err) {
		testkit.NoError(s.t, err)
	}
	return strings.Fields(string(ids))
}

// DropLinks cuts every open connection.
func (s *Server) DropLinks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, link := range s.links {
		_, _ = link.CloseRead(), link.CloseWrite() // they fail if it has ended
	}
	s.links = nil
}
