package railway_test

import (
	"bytes"
	"context"
	"debug/elf"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const imageUID = 10001

// requireRoot skips a test that needs root, or fails it if MBX_TEST_CHROOT is "required".
func requireRoot(t *testing.T) {
	t.Helper()
	testkit.RequireLinux(t, "the image is for Linux")
	if testkit.RaceDetector {
		t.Skip("runs other programs, which the race detector does not see: it runs without")
	}
	if os.Getuid() == 0 {
		return
	}
	if os.Getenv("MBX_TEST_CHROOT") == "required" {
		t.Fatal("MBX_TEST_CHROOT=required, and this is not root")
	}
	t.Skip("needs root, to run in a root folder of its own")
}

// buildRuns returns the RUN commands of the Dockerfile's build stage.
func buildRuns(t *testing.T) (runs []string) {
	t.Helper()
	b, err := os.ReadFile("Dockerfile")
	testkit.NoError(t, err)
	text := regexp.MustCompile(`(?m)^\s*#.*\n`).ReplaceAllString(string(b), "")
	text = strings.ReplaceAll(text, "\\\n", " ")
	stage := ""
	for line := range strings.Lines(text) {
		word, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case word == "FROM":
			_, stage, _ = strings.Cut(rest, " AS ")
		case word == "RUN" && stage == "build":
			runs = append(runs, strings.TrimSpace(rest))
		}
	}
	return runs
}

// buildContext copies the files that .dockerignore includes in a build.
func buildContext(t *testing.T, to string) {
	t.Helper()
	b, err := os.ReadFile("../.dockerignore")
	testkit.NoError(t, err)
	var only, never []string
	for line := range strings.Lines(string(b)) {
		line = strings.TrimSpace(line)
		switch {
		case line == "" || line == "*" || strings.HasPrefix(line, "#"):
			continue
		case strings.HasPrefix(line, "!"):
			only = append(only, line[1:])
		case strings.HasPrefix(line, "**/") && !strings.Contains(line[3:], "/"):
			never = append(never, line[3:])
		default:
			t.Fatalf(".dockerignore: this test cannot read the pattern %q", line)
		}
	}
	for _, name := range only {
		err := filepath.WalkDir(filepath.Join("..", name), func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			for _, pattern := range never {
				if ok, err := filepath.Match(pattern, d.Name()); err != nil || ok {
					if err == nil && d.IsDir() {
						err = fs.SkipDir
					}
					return err
				}
			}
			at := filepath.Join(to, strings.TrimPrefix(path, "../"))
			if d.IsDir() {
				return os.MkdirAll(at, 0o755)
			}
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return os.WriteFile(at, b, 0o644)
		})
		testkit.NoError(t, err)
	}
}

// TestImage builds the program with the Dockerfile's commands and build context. It then
// runs the program in an otherwise empty chroot, as uid 10001 and with Railway's variables.
//
//test:slow
func TestImage(t *testing.T) {
	requireRoot(t)
	src, root := t.TempDir(), t.TempDir()
	buildContext(t, src)
	runs := buildRuns(t)
	if len(runs) != 2 || runs[0] != "go mod download" || !strings.Contains(runs[1], "go build ") || !strings.Contains(runs[1], " -o /out/agentmbx ") {
		t.Fatalf("got the commands %q; want the modules' and the program's", runs)
	}
	build := exec.Command("sh", "-c", strings.Replace(runs[1], "/out/agentmbx", root+"/agentmbx", 1)) // building this test has already downloaded the modules
	build.Dir = src
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", runs[1], err, out)
	}
	isStatic(t, root+"/agentmbx")

	data := filepath.Join(root, "data")
	mkdir(t, data)
	mkdir(t, data+"/lost+found")
	testkit.NoError(t, os.Chmod(root, 0o755))
	key, err := wire.GenerateKey()
	testkit.NoError(t, err)
	port := testkit.ReservePort(t).String()
	env := []string{
		"PORT=" + port, "RAILWAY_ENVIRONMENT_NAME=production", "RAILWAY_SERVICE_NAME=relay", "RAILWAY_DEPLOYMENT_ID=dep-1",
		"RAILWAY_VOLUME_MOUNT_PATH=/data", "RAILWAY_VOLUME_NAME=relay-volume", "RAILWAY_PUBLIC_DOMAIN=relay.up.railway.app", "MBX_RELAY_KEY=" + key.Seed(),
		"MBX_RELAY_CHECK_PUBLIC_URL=false", "MBX_RELAY_AUTHORITY=approval",
	}
	env = append(env, testkit.DistantSchedules()...)
	inImage := func(ctx context.Context, args ...string) (*exec.Cmd, *bytes.Buffer) {
		cmd := exec.CommandContext(ctx, "/agentmbx", args...)
		cmd.Env, cmd.Dir = env, "/"
		cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: imageUID, Gid: imageUID}}
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		return cmd, &out
	}

	// Railway mounts a volume with root as its owner.
	for _, mode := range []os.FileMode{0o700, 0o755} {
		testkit.NoError(t, os.Chmod(data, mode))
		cmd, out := inImage(t.Context(), "relay", "serve", "--init")
		err := cmd.Run()
		if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() != 3 || !strings.Contains(out.String(), "owner uid 0") || !strings.Contains(out.String(), "running as uid 10001") {
			t.Fatalf("on root's volume of mode %s: got %v, %s; want exit code 3, and both owners", mode, err, out)
		}
	}
	for _, path := range []string{data, data + "/lost+found"} {
		testkit.NoError(t, os.Chown(path, imageUID, imageUID))
	}
	cmd, out := inImage(t.Context(), "relay", "serve", "--init")
	testkit.NoError(t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	awaitReady(t, "http://127.0.0.1:"+port+"/readyz", ended, out)
	check, output := inImage(t.Context(), "railway", "check")
	if err := check.Run(); err != nil || !strings.Contains(output.String(), "railway check: healthy") {
		t.Errorf("railway check: got %v\n%s\nwant a healthy service", err, output)
	}
	testkit.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	if err := testkit.Receive(t, "the relay to exit", ended); err != nil {
		t.Errorf("after SIGTERM: got %v; want exit code 0\n%s", err, out)
	}
	for line := range strings.Lines(out.String()) {
		if !strings.HasPrefix(line, "{") || !strings.Contains(line, `"message":`) || !strings.Contains(line, `"level":`) {
			t.Errorf("got the line %q; want JSON with message and level", line)
		}
	}
}

// The image's health check uses the port that the relay listens on.
func TestImageHealthcheck(t *testing.T) {
	b, err := os.ReadFile("Dockerfile")
	testkit.NoError(t, err)
	m := regexp.MustCompile(`(?m)^HEALTHCHECK .* CMD (.*)$`).FindSubmatch(b)
	if m == nil {
		t.Fatal("got no HEALTHCHECK with a command")
	}
	tools := t.TempDir()
	if err := os.WriteFile(filepath.Join(tools, "wget"), []byte("#!/bin/sh\nfor a; do :; done\necho \"$a\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for env, port := range map[string]string{"": "7374", "PORT=8080": "8080", "MBX_RELAY_PORT=9090": "9090", "PORT=8080 MBX_RELAY_PORT=9090": "9090", "MBX_RELAY_PORT= PORT=8080": "8080"} {
		cmd := exec.Command("sh", "-c", string(m[1]))
		cmd.Env = append(strings.Fields(env), "PATH="+tools+":"+os.Getenv("PATH"))
		if out, err := cmd.Output(); err != nil || string(out) != "http://127.0.0.1:"+port+"/readyz\n" {
			t.Errorf("%q: got %s, %v; want port %s", env, out, err, port)
		}
	}
}

func isStatic(t *testing.T, path string) {
	t.Helper()
	f, err := elf.Open(path)
	testkit.NoError(t, err)
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC {
			t.Error("the binary wants a dynamic linker; want a static one")
		}
	}
}

func awaitReady(t *testing.T, url string, ended <-chan error, out fmt.Stringer) {
	t.Helper()
	testkit.WaitUntil(t, "the relay is ready", func() bool {
		select {
		case err := <-ended:
			t.Fatalf("the relay ended: %v\n%s", err, out)
		default:
		}
		resp, err := http.Get(url)
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}
