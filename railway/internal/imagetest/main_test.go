//go:build integration && linux

package imagetest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// insideVariable is set for the copy of the test binary that runs in its own namespaces.
const insideVariable = "MBX_IMAGETEST_INSIDE"

var (
	repository = testkit.Must(filepath.Abs("../../.."))

	errNoNamespaces error
)

// TestMain runs the tests in their own network, mount and PID namespaces. They can therefore use
// the guide's addresses and paths, and even a killed run leaves no file, mount or process behind.
func TestMain(m *testing.M) {
	var err error
	switch name := filepath.Base(os.Args[0]); {
	case name == "railway" || name == "ssh":
		err = runClient(name, os.Args[1:])
	case os.Getenv(insideVariable) != "":
		if err = isolateMachine(); err == nil {
			m.Run()
		}
	default:
		child := exec.Command(os.Args[0], os.Args[1:]...)
		child.Stdout, child.Stderr = os.Stdout, os.Stderr
		child.Env = append(os.Environ(), insideVariable+"=1", "TMPDIR=/run/tmp")
		child.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
			Unshareflags: syscall.CLONE_NEWNS,
			Pdeathsig:    syscall.SIGKILL,
		}
		if errNoNamespaces = child.Start(); errNoNamespaces != nil {
			m.Run()
			return
		}
		err = child.Wait()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// The containers have a network of their own, so that only the public port is reachable from the owner's.
const (
	edgeAddress    = "100.64.0.1"
	serviceAddress = "100.64.0.2"
	serviceNetwork = "/run/netns/service"
)

const isolationScript = `
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mkdir /run/tmp
for folder in /etc /usr/local/bin /var/cache /var/lib; do # buildah writes to the last two
	layer=$(mktemp -d)
	mkdir "$layer/upper" "$layer/work"
	mount -t overlay overlay -o "lowerdir=$folder,upperdir=$layer/upper,workdir=$layer/work" "$folder"
done
ip netns add service
ip link add edge type veth peer name eth0 netns service
ip address add ` + edgeAddress + `/30 dev edge
ip -n service address add ` + serviceAddress + `/30 dev eth0
for link in lo edge; do ip link set $link up; done
for link in lo eth0; do ip -n service link set $link up; done
`

func isolateMachine() error {
	if os.Getpid() != 1 {
		return errors.New(insideVariable + " is set outside the tests' namespaces")
	}
	_, err := output(exec.Command("sh", "-euc", isolationScript))
	return err
}

func requireNamespaces(t *testing.T) {
	t.Helper()
	if errNoNamespaces == nil {
		return
	}
	if os.Getenv("MBX_TEST_NETNS") == "required" {
		t.Fatalf("namespaces are required: %v", errNoNamespaces)
	}
	t.Skipf("containers require root and namespaces: %v", errNoNamespaces)
}

// suiteVariable returns a variable that .ci/integration or the suite's script sets.
func suiteVariable(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		t.Fatalf("%s is not set: run make integration SUITES=railway", name)
	}
	return value
}

// output runs cmd and returns its standard output. An error includes all that it printed.
func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, exit.Stderr)
	}
	return string(out), err
}

// runScript runs a script that sets a test up, and returns its standard output.
func runScript(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir = dir
	out, err := output(cmd)
	testkit.NoError(t, err)
	return out
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(path...))
	testkit.NoError(t, err)
	return string(b)
}
