package docs_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// requireProgram skips the test if one of programs is missing, or fails it if
// MBX_TEST_DOCS=required.
func requireProgram(t *testing.T, programs ...string) {
	t.Helper()
	if testkit.RaceDetector {
		t.Skip("runs the real program, which the race detector does not see: it runs without")
	}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err == nil {
			continue
		}
		if os.Getenv("MBX_TEST_DOCS") == "required" {
			t.Fatalf("the documents' commands need %s", p)
		}
		t.Skipf("the documents' commands need %s", p)
	}
}

// A session runs the code blocks of a page in order, in one shell. A temporary folder
// replaces the machine's home, /var, /etc and /mnt.
type session struct {
	t       *testing.T
	dir     string // replaces /
	out     string // folder for captured output
	env     []string
	rewrite *strings.Replacer
	script  bytes.Buffer
	shown   []shown
	servers []string // commands of the relays started so far

	afterwards string // a script that runs after the last page
}

// shown is a command of a console block and what the page says it prints.
type shown struct {
	where, command string
	want           []string
	file           string // holds the actual output
	server         bool   // keeps running, so extra output is ignored
}

// machinePaths matches the absolute paths in a page that are moved into the session's folder.
var machinePaths = regexp.MustCompile(`(^|[^\w./}~-])/(var|etc|mnt|old|root)/`)

func newSession(t *testing.T) *session {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	s := &session{t: t, dir: dir, out: filepath.Join(dir, "out")}
	for _, d := range []string{"out", "home", "tmp", "work", "state", "var/lib", "etc/agentmbx", "mnt/usb", "root"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	// The installation guide creates this file.
	if err := os.WriteFile(filepath.Join(dir, "etc/agentmbx/relay.env"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	port := freePorts(t, 4)
	stubs, err := filepath.Abs(filepath.Join("testdata", "bin"))
	if err != nil {
		t.Fatal(err)
	}
	tree, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	// Go's test cache does not see which files the shell reads, only those that the test opens.
	for _, name := range []string{"Makefile", ".ci/test", "docs/internal/testdata/bin", "relay/store/sqlite/testdata/typescript-relay"} {
		f, err := os.Open(filepath.Join(tree, name))
		testkit.NoError(t, err)
		testkit.NoError(t, f.Close())
	}
	backupSchedule, drillSchedule := testkit.DistantCron()
	s.rewrite = strings.NewReplacer(
		`"@daily"`, `"`+drillSchedule+`"`, // a different schedule that is not due during the test
		"https://relay.example:7375", "http://127.0.0.1:"+port[1],
		"https://relay.example", "http://127.0.0.1:"+port[0],
		"s3://my-bucket/", "s3://"+s3test.Bucket+"/",
		"--timeout 1m", "--timeout 5m",
		"7374", port[0], "7375", port[1],
	)
	s.env = []string{
		"PATH=" + stubs + string(os.PathListSeparator) + os.Getenv("PATH"),
		"HOME=" + filepath.Join(dir, "home"), "TMPDIR=" + filepath.Join(dir, "tmp"), "LC_ALL=C",
		"MBX_RELAY_PORT=" + port[0],
		"MBX_RELAY_CHECK_PUBLIC_URL=false",                                               // the examples' URLs are not on loopback
		"DOCS_BACKUP_SCHEDULE=" + backupSchedule, "DOCS_DRILL_SCHEDULE=" + drillSchedule, // for relay serve only, because relay init would save them
		"DOCS_BINARY=" + testkit.Program(t), "DOCS_ROOT=" + dir, "DOCS_TREE=" + tree, "DOCS_STUBS=" + stubs,
		"DOCS_STATE=" + filepath.Join(dir, "state"), "DOCS_SQL=" + os.Args[0], "DOCS_PORT=" + port[0], "DOCS_HOSTED_PORT=" + port[2], "DOCS_LAN_PORT=" + port[3],
	}
	for _, name := range []string{"Makefile", ".ci"} {
		if err := os.Symlink(filepath.Join(tree, name), filepath.Join(dir, "work", name)); err != nil {
			t.Fatal(err)
		}
	}
	fmt.Fprintf(&s.script, "set -euo pipefail\ncd '%s/work'\n%s", dir, prelude)
	return s
}

// prelude defines the session's helper functions. __ready waits until the relay serves, as
// a reader would by watching its output.
const prelude = `
__at() { __where=$1; }
__ready() {
	for __i in $(seq 3000); do
		if curl -sf -o /dev/null "http://127.0.0.1:$DOCS_PORT/readyz"; then return; fi
		sleep 0.1
	done
	echo "no relay serves" >&2
	return 1
}
trap '__code=$?; [ $__code -eq 0 ] || echo "at $__where: exit code $__code" >&2' EXIT
`

// freePorts returns ports that are reserved until the test ends.
func freePorts(t *testing.T, n int) (ports []string) {
	t.Helper()
	for range n {
		ports = append(ports, testkit.ReservePort(t).String())
	}
	return ports
}

// local rewrites a line of a page to use the session's ports and folders.
func (s *session) local(line string) string {
	return machinePaths.ReplaceAllString(s.rewrite.Replace(line), "${1}"+s.dir+"/$2/")
}

var server = regexp.MustCompile(`^\s*(\S+ )*?((bin/)?agentmbx relay serve\b|make run\b)`)

// A scene is a script that sets up the situation that a section of a page assumes.
type scene struct{ before, what, script string }

// add appends the commands in a page's sh and console blocks to the script. Each scene runs
// before the first block of its section.
func (s *session) add(p page, scenes ...scene) {
	s.t.Helper()
	next := 0
	for _, b := range p.blocks {
		if next < len(scenes) && scenes[next].before == b.section {
			fmt.Fprintf(&s.script, "__at 'the scene before %s:%d'\n%s\n", p.name, b.line, s.rewrite.Replace(scenes[next].script))
			next++
		}
		switch b.lang {
		case "sh":
			s.addShell(p.name, b)
		case "console":
			s.addConsole(p.name, b)
		}
	}
	if next < len(scenes) {
		s.t.Errorf("%s has no section %q, or not in the order of the scenes", p.name, scenes[next].before)
	}
}

func (s *session) addShell(name string, b block) {
	fmt.Fprintf(&s.script, "__at %s:%d\n", name, b.line)
	for i, line := range strings.Split(b.text, "\n") {
		if server.MatchString(line) {
			s.serve(fmt.Sprintf("%s:%d", name, b.line+i), line)
			continue
		}
		s.script.WriteString(s.local(line) + "\n")
	}
}

// serve adds a command that starts a relay, and returns its output file. The relay runs in
// the background even if the page runs it in the foreground.
func (s *session) serve(where, line string) (file string) {
	command := stripCommand(line)
	file = filepath.Join(s.out, fmt.Sprintf("server-%d", len(s.servers)))
	s.servers = append(s.servers, command)
	fmt.Fprintf(&s.script, "__at %s\n%s >'%s' 2>&1 &\n__ready\n", where, s.local(command), file)
	return file
}

// stripCommand removes a trailing comment and & from a command.
func stripCommand(line string) string {
	command, _, _ := strings.Cut(strings.TrimSpace(line), " #")
	return strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(command), "&"))
}

// addConsole adds each command that starts with "$ ", including its continuation lines. The
// lines below a command are its expected output.
func (s *session) addConsole(name string, b block) {
	lines := strings.Split(strings.TrimSuffix(b.text, "\n"), "\n")
	for i := 0; i < len(lines); {
		command, ok := strings.CutPrefix(lines[i], "$ ")
		if !ok {
			s.t.Fatalf("%s:%d: %q: a console block begins with a line that has a $", name, b.line+i, lines[i])
		}
		where := fmt.Sprintf("%s:%d", name, b.line+i)
		i++
		for continuesOnNextLine(command) && i < len(lines) {
			command += "\n" + lines[i]
			i++
		}
		sh := shown{where: where, command: command}
		for i < len(lines) && !strings.HasPrefix(lines[i], "$ ") {
			sh.want = append(sh.want, s.rewrite.Replace(lines[i]))
			i++
		}
		s.show(sh)
	}
}

func continuesOnNextLine(command string) bool {
	return strings.HasSuffix(command, `\`) || strings.HasSuffix(command, "|")
}

func (s *session) show(sh shown) {
	if server.MatchString(sh.command) && !showsError(sh.want) {
		sh.server = true
		if i := slices.Index(s.servers, stripCommand(sh.command)); i >= 0 { // already started, so compare its earlier output
			sh.file = filepath.Join(s.out, fmt.Sprintf("server-%d", i))
		} else {
			sh.file = s.serve(sh.where, sh.command)
		}
	} else {
		sh.file = filepath.Join(s.out, fmt.Sprintf("command-%d", len(s.shown)))
		// A command may fail if the page shows its output.
		tail := ""
		if len(sh.want) > 0 {
			tail = " || echo \"exit code $?\" >'" + sh.file + ".code'"
		}
		fmt.Fprintf(&s.script, "__at %s\n{ %s\n} >'%s' 2>&1%s\n", sh.where, s.local(sh.command), sh.file, tail)
	}
	s.shown = append(s.shown, sh)
}

// showsError reports whether a page shows that a command ends with an error.
func showsError(want []string) bool { return len(want) > 0 && strings.HasPrefix(want[0], "agentmbx: ") }

// run runs the script and compares each command's output with the page.
func (s *session) run() {
	s.t.Helper()
	fmt.Fprintf(&s.script, "__at 'the end'\n%s\n", s.afterwards)
	path := filepath.Join(s.dir, "session.sh")
	if err := os.WriteFile(path, s.script.Bytes(), 0o600); err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 4*testkit.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", path)
	cmd.Env = s.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	log, err := os.Create(filepath.Join(s.out, "log"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err = cmd.Run()
	// Kill the shell's process group, which includes the relays that it started.
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	if err != nil {
		s.t.Fatalf("%v\n%s\n%s", err, tail(log.Name(), 60), s.recentOutput())
	}
	for _, sh := range s.shown {
		s.compare(sh)
	}
}

// recentOutput returns the last lines of the last few output files, for a failure message.
func (s *session) recentOutput() string {
	var b strings.Builder
	files, _ := filepath.Glob(filepath.Join(s.out, "*-*"))
	newest := files[max(0, len(files)-4):]
	for _, f := range newest {
		fmt.Fprintf(&b, "--- %s\n%s\n", filepath.Base(f), tail(f, 12))
	}
	return b.String()
}

func tail(file string, n int) string {
	b, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// compare checks a command's output against the page.
func (s *session) compare(sh shown) {
	s.t.Helper()
	b, err := os.ReadFile(sh.file)
	if err != nil {
		s.t.Fatal(err)
	}
	got := strings.Split(strings.TrimRight(testkit.WithoutSlowNotices(string(b)), "\n"), "\n")
	if why := differ(got, sh.want, sh.server); why != "" {
		s.t.Errorf("%s: $ %s\n%s\ngot:\n%s\nshown:\n%s", sh.where, sh.command, why, strings.Join(got, "\n"), strings.Join(sh.want, "\n"))
	}
}
