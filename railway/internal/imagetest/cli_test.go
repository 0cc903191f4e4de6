//go:build integration && linux

package imagetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The owner's railway and ssh are links to the test binary, which passes each call to the platform on this socket.
const platformSocket = "/run/platform.sock"

// A Call is one run of railway or ssh. net/rpc requires exported names.
type Call struct {
	Line, Dir, Stdin string
	Args             []string
}

// A Result is what the client then prints, or the command that replaces it.
type Result struct {
	Stdout     string
	Exec       []string
	KillCaller bool // the client then kills the program that ran it
}

func runClient(name string, args []string) error {
	call := Call{Line: name + " " + strings.Join(args, " "), Dir: testkit.Must(os.Getwd()), Args: args}
	if slices.Contains(args, "--stdin") {
		call.Stdin = string(testkit.Must(io.ReadAll(os.Stdin)))
	}
	client, err := rpc.Dial("unix", platformSocket)
	if err != nil {
		return err
	}
	defer client.Close()
	var result Result
	if err := client.Call("platform.Run", call, &result); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if result.KillCaller {
		return killCallerAfter(result.Exec)
	}
	if result.Exec != nil {
		return syscall.Exec(result.Exec[0], result.Exec, nil)
	}
	_, err = fmt.Print(result.Stdout)
	return err
}

func killCallerAfter(command []string) (err error) {
	if command != nil {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Env = []string{}
		_, err = output(cmd)
	}
	if err != nil { // the caller survives, and so reports the failure
		return err
	}
	return syscall.Kill(os.Getppid(), syscall.SIGKILL)
}

func (p *platform) serveCLI() {
	server := rpc.NewServer()
	testkit.NoError(p.t, server.RegisterName("platform", p))
	listener := testkit.Must(net.Listen("unix", platformSocket))
	p.serveUntil(p.t.Context().Done(), listener, func(conn net.Conn) { server.ServeConn(conn) })
}

func (p *platform) serveUntil(done <-chan struct{}, listener net.Listener, serve func(net.Conn)) {
	p.running.Go(func() {
		<-done
		listener.Close()
	})
	p.running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return // closed
			}
			p.running.Go(func() { serve(conn) })
		}
	})
}

// linked is the last of the commands that set a project up.
const linked = "service link relay"

const sshConfig = "ssh config --alias railway-relay"

// cliCommands lists every form that the imitation accepts, and the command that must precede it.
// Check the source of Railway's CLI before you add one.
var cliCommands = []struct {
	pattern, after string
	run            func(p *platform, call Call, match []string) (Result, error)
}{
	{`railway login`, "", nil},
	{`railway init`, "login", nil},
	{`railway ssh keys add`, "login", nil},
	{`railway config apply`, "init", (*platform).runApply},
	{`railway service link relay`, "config apply", nil},
	{`railway variable list --json`, linked, (*platform).runList},
	{`railway variable set .+`, linked, (*platform).runSet},
	{`railway variable delete (\w+)`, linked, (*platform).runDelete},
	{`railway deployment list --json`, linked, (*platform).runDeployments},
	{`railway up --ci`, linked, (*platform).runUp},
	{`railway redeploy --yes`, linked, (*platform).runRedeploy},
	{`railway logs --latest --deployment --lines (\d+)`, linked, (*platform).runLogs},
	{`railway ssh -- (.+)`, linked, (*platform).runShell},
	{`railway volume files --volume relay-volume (download|upload) (/\S+) (/\S+)( --overwrite)?`, linked, (*platform).runCopy},
	{`railway domain relay-admin\.example\.com --port (\d+)`, linked, (*platform).runDomain},
	{`railway ssh config --alias railway-relay`, linked, nil},
	{`ssh -f -N -L (\d+):127.0.0.1:(\d+) railway-relay`, sshConfig, (*platform).runTunnel},
	{`ssh -f -L (\d+):127.0.0.1:(\d+) railway-relay sleep \d+`, sshConfig, (*platform).runTunnel},
}

// Run handles a client's call.
func (p *platform) Run(call Call, result *Result) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.commands = append(p.commands, call.Line)
	for _, command := range cliCommands {
		match := regexp.MustCompile(`(?s)^` + command.pattern + `$`).FindStringSubmatch(call.Line)
		if match == nil {
			continue
		}
		if command.after != "" && !p.hasRun(command.after) {
			return fmt.Errorf("run railway %s first", command.after)
		}
		if p.killBefore != "" && strings.HasPrefix(call.Line, p.killBefore) {
			p.killBefore, result.KillCaller = "", true
			return nil
		}
		if command.run != nil {
			*result, err = command.run(p, call, match)
		}
		if p.killAfter != "" && strings.HasPrefix(call.Line, p.killAfter) {
			p.killAfter, result.KillCaller = "", true
		}
		return err
	}
	p.t.Errorf("unknown command or flag: %s", call.Line) // even if the caller ignores the failure
	return errors.New("unknown command or flag")
}

func (p *platform) hasRun(command string) bool {
	return slices.Contains(p.commands, "railway "+command)
}

func (p *platform) runApply(call Call, _ []string) (Result, error) {
	return Result{}, p.applyConfig(call.Dir)
}

func (p *platform) runList(Call, []string) (Result, error) {
	listed := map[string]*string{}
	for name, value := range p.renderVariables() {
		listed[name] = &value
	}
	for _, name := range p.sealed {
		listed[name] = nil
	}
	list, err := json.MarshalIndent(listed, "", "  ")
	return Result{Stdout: string(list)}, err
}

// runDeployments lists the newest first.
func (p *platform) runDeployments(Call, []string) (Result, error) {
	deployments := []map[string]string{}
	for i, d := range slices.Backward(p.deployments) {
		status := d.status()
		if i < len(p.deployments)-1 && status != "FAILED" {
			status = "REMOVED"
		}
		deployments = append(deployments, map[string]string{"id": fmt.Sprint("deployment-", i+1), "status": status})
	}
	list, err := json.MarshalIndent(deployments, "", "  ")
	return Result{Stdout: string(list)}, err
}

var assignment = regexp.MustCompile(`(?s)^(\w+)=(.+)$`)

func (p *platform) runSet(call Call, _ []string) (Result, error) {
	pairs := slices.DeleteFunc(slices.Clone(call.Args[2:]), func(arg string) bool { return arg == "--stdin" || arg == "--skip-deploys" })
	if len(pairs) == 0 {
		return Result{}, errors.New("variable set requires a variable")
	}
	if slices.Contains(call.Args, "--stdin") {
		if len(pairs) > 1 || strings.Contains(pairs[0], "=") {
			return Result{}, errors.New("--stdin requires one name without a value")
		}
		pairs[0] += "=" + strings.TrimRight(call.Stdin, "\r\n")
	}
	for _, pair := range pairs {
		match := assignment.FindStringSubmatch(pair)
		if match == nil {
			return Result{}, fmt.Errorf("%s is an unknown flag, or has no value", pair)
		}
		p.variables[match[1]] = match[2]
	}
	if p.image != nil && !slices.Contains(call.Args, "--skip-deploys") {
		p.deploy()
	}
	return Result{}, nil
}

// runDelete does not deploy, so the running container keeps the variable.
func (p *platform) runDelete(_ Call, match []string) (Result, error) {
	if p.variables[match[1]] == "" {
		return Result{}, fmt.Errorf("variable %s not found", match[1])
	}
	delete(p.variables, match[1])
	return Result{}, nil
}

// runUp is the only command that waits for its deployment.
func (p *platform) runUp(call Call, _ []string) (_ Result, err error) {
	if p.uploadFails.Load() {
		return Result{}, errors.New("the upload timed out")
	}
	if p.image, err = p.builder.build(call.Dir, p.dockerfile); err != nil {
		return Result{}, err
	}
	d := p.deploy()
	p.mu.Unlock()
	defer p.mu.Lock()
	return Result{}, d.wait()
}

func (p *platform) runDomain(_ Call, match []string) (Result, error) {
	if !p.adminPort.CompareAndSwap(nil, &match[1]) {
		return Result{}, errors.New("the domain is not available")
	}
	return Result{}, nil
}

func (p *platform) runRedeploy(Call, []string) (Result, error) {
	if d := p.latestLocked(); d == nil || d.isDeploying() {
		return Result{}, errors.New("the latest deployment cannot be redeployed")
	}
	p.deploy()
	return Result{}, nil
}

func (p *platform) runLogs(_ Call, match []string) (Result, error) {
	d := p.latestLocked()
	if d == nil {
		return Result{}, errors.New("no deployments found")
	}
	lines := slices.Collect(strings.Lines(d.log.String()))
	limit, err := strconv.Atoi(match[1])
	return Result{Stdout: strings.Join(lines[max(0, len(lines)-limit):], "")}, err
}

// runShell does not quote the arguments for the remote shell, as some versions of the CLI do not.
func (p *platform) runShell(_ Call, match []string) (Result, error) {
	d, err := p.connectSSH()
	if err != nil {
		return Result{}, err
	}
	return Result{Exec: d.shellCommand(match[1])}, nil
}

// runCopy takes a remote path with or without the mount path. An uploaded file belongs to root.
func (p *platform) runCopy(_ Call, match []string) (Result, error) {
	d, err := p.connectSSH()
	if err != nil {
		return Result{}, err
	}
	remote := func(path string) string {
		return filepath.Join(d.volume, strings.TrimPrefix(path, d.RequiredMountPath))
	}
	from, to := remote(match[2]), match[3]
	if match[1] == "upload" {
		from, to = match[2], remote(match[3])
	}
	if _, err := os.Stat(to); err == nil && match[4] == "" {
		return Result{}, fmt.Errorf("%s already exists", match[3])
	}
	content, err := os.ReadFile(from)
	if err != nil {
		return Result{}, err
	}
	return Result{}, os.WriteFile(to, content, 0o644)
}

// runTunnel forwards a local port to the container's loopback address until the deployment ends.
func (p *platform) runTunnel(_ Call, match []string) (Result, error) {
	d, err := p.connectSSH()
	if err != nil {
		return Result{}, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+match[1])
	if err != nil {
		return Result{}, err
	}
	p.serveUntil(d.ended, listener, func(conn net.Conn) {
		defer conn.Close()
		socket := testkit.Must(conn.(*net.TCPConn).File())
		defer socket.Close()
		args := d.shellCommand("nc 127.0.0.1 " + match[2])
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Stdin, cmd.Stdout = socket, socket
		_ = cmd.Run() // the client sees a failure as a closed connection
	})
	return Result{}, nil
}
