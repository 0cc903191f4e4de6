//go:build integration && linux

package imagetest

import (
	"encoding/json"
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A builder runs buildah on a private store of images, without a registry.
type builder struct {
	dir   string
	mount string // is /mnt during a build, for the stand-ins in testdata

	programs sync.Map // the path of the program that each commit compiles to
	images   sync.Map // the image of each commit that has been built
}

// An image is the result of a build.
type image struct {
	id                   string
	Entrypoint, Cmd, Env []string
	User, StopSignal     string
	Healthcheck          struct{ Test []string }
}

// baseScript assembles the stand-ins for Alpine and its packages. gosu takes su-exec's arguments.
const baseScript = `
mkdir -p base/{bin,dev,etc,proc,root,tmp,usr/local/bin} mnt/packages/{su-exec/sbin,ca-certificates/etc/ssl/certs}
chmod 1777 base/tmp
cp "$(command -v busybox)" base/bin/
chroot base /bin/busybox sh -c 'for name in $(busybox --list); do [ $name = busybox ] || busybox ln -s busybox /bin/$name; done'
cp --remove-destination "$1"/* base/bin/
echo root:x:0:0:root:/root:/bin/sh >base/etc/passwd
echo root:x:0: >base/etc/group
cp "$(command -v gosu)" mnt/packages/su-exec/sbin/su-exec
cp "$2" mnt/packages/ca-certificates/etc/ssl/certs/ca-certificates.crt
`

func newBuilder(t *testing.T) *builder {
	dir := t.TempDir()
	runScript(t, dir, baseScript, testkit.Must(filepath.Abs("testdata/base")), certificateFile)
	return &builder{dir: dir, mount: filepath.Join(dir, "mnt")}
}

func (b *builder) run(args ...string) (string, error) {
	private := []string{"--storage-driver", "vfs", "--root", b.dir + "/storage", "--runroot", b.dir + "/run"}
	out, err := output(exec.Command("buildah", append(private, args...)...))
	return strings.TrimSpace(out), err
}

var baseImage = regexp.MustCompile(`(?m)^FROM ((alpine|golang):\S+)`)

// prepare commits a stand-in for each base image of a source tree, and makes program the result of compiling its commit.
func (b *builder) prepare(t *testing.T, source, commit, program string) {
	b.programs.Store(commit, program)
	for _, from := range baseImage.FindAllStringSubmatch(readFile(t, source, "railway/Dockerfile"), -1) {
		name := testkit.Must(b.run("from", "scratch"))
		testkit.Must(b.run("copy", name, b.dir+"/base", "/"))
		if from[2] == "golang" {
			testkit.Must(b.run("copy", name, "testdata/golang", "/bin"))
		}
		testkit.Must(b.run("config", "--env", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", name))
		testkit.Must(b.run("commit", "--rm", name, "docker.io/library/"+from[1]))
	}
}

// build returns the image of the commit that is checked out in source.
func (b *builder) build(source, dockerfile string) (*image, error) {
	head, err := output(exec.Command("git", "-C", source, "rev-parse", "HEAD"))
	if err != nil {
		return nil, err
	}
	commit := strings.TrimSpace(head)
	if cached, ok := b.images.Load(commit); ok {
		return cached.(*image), nil
	}
	program, ok := b.programs.Load(commit)
	if !ok {
		return nil, errors.New("no release has the commit " + commit)
	}
	if _, err := output(exec.Command("cp", program.(string), b.mount+"/agentmbx")); err != nil {
		return nil, err
	}
	_, err = b.run("bud", "--isolation", "chroot", "--pull-never", "--format", "docker", "--volume", b.mount+":/mnt",
		"--tag", "relay", "--file", filepath.Join(source, dockerfile), source)
	if err != nil {
		return nil, err
	}
	description, err := b.run("inspect", "--type", "image", "relay")
	if err != nil {
		return nil, err
	}
	var built struct {
		FromImageID string
		Docker      struct{ Config image }
	}
	if err := json.Unmarshal([]byte(description), &built); err != nil {
		return nil, err
	}
	result := &built.Docker.Config
	result.id = built.FromImageID
	b.images.Store(commit, result)
	return result, nil
}

const listSources = `CGO_ENABLED=0 go list -deps -f '{{if and .Module .Module.Main}}
{{range .GoFiles}}{{$.ImportPath}}/{{.}} {{end}}
{{range .EmbedFiles}}{{$.ImportPath}}/{{.}} {{end}}
{{end}}' ./cmd/agentmbx`

// checkContext checks that the last build got every file that the compiler reads, and none with a secret.
func (b *builder) checkContext(t *testing.T, source string, secrets []string) {
	got := strings.Split(strings.TrimSpace(readFile(t, b.mount, "context")), "\n")
	needed := strings.Fields(runScript(t, repository, listSources))
	if len(needed) < 500 {
		t.Errorf("go list names %d files; want the whole program", len(needed))
	}
	for _, name := range needed {
		if !slices.Contains(got, strings.TrimPrefix(name, "github.com/agentmbx/agentmbx/")) {
			t.Errorf(".dockerignore excludes %s, which the program needs", name)
		}
	}
	for _, name := range got {
		checkNoSecret(t, "the build's file "+name, readFile(t, source, name), secrets)
	}
}
