//go:build integration && linux

package imagetest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A platform imitates a Railway project with one service, its volume and a bucket.
type platform struct {
	t       *testing.T
	builder *builder
	running sync.WaitGroup

	domainRemoved atomic.Bool
	uploadFails   atomic.Bool            // makes railway up fail before it builds
	adminPort     atomic.Pointer[string] // the admin domain's target port; nil until the domain is added

	mu          sync.Mutex // guards the rest
	settings    deploySettings
	dockerfile  string
	variables   map[string]string
	volume      string // a folder that is outside every container
	volumes     volumeSet
	image       *image
	deployments []*deployment
	commands    []string // every command line that the CLI has received
	sealed      []string // the variables whose values the CLI does not list
	// The next command line that starts with one of these kills the program that runs it.
	killBefore, killAfter string
}

func startPlatform(t *testing.T) *platform {
	p := &platform{t: t, builder: newBuilder(t), variables: map[string]string{}}
	p.attachNewVolume(t)
	t.Cleanup(p.running.Wait)
	p.serveCLI()
	return p
}

// attachNewVolume gives later deployments an empty volume that root owns.
func (p *platform) attachNewVolume(t *testing.T) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.volume = testkit.Must(os.MkdirTemp(p.builder.dir, "volume"))
	runScript(t, p.volume, "chmod 755 .; mkdir -m 700 lost+found")
}

// loseVolume kills the container, so that the relay can upload nothing more, and attaches a new volume.
func (p *platform) loseVolume(t *testing.T) {
	d := p.latest()
	d.killed.Store(true)
	d.stop()
	p.attachNewVolume(t)
}

// A resource is a service, volume or bucket of railway.ts. The service comes first.
type resource struct {
	Type, Name        string
	Build             struct{ DockerfilePath string }
	Deploy            deploySettings
	Variables         map[string]struct{ Type, Value, Resource, Output string }
	VolumeAttachments map[string]struct{}
}

// evaluateConfig evaluates a clone's railway.ts with Railway's npm package.
func evaluateConfig(clone string) ([]resource, error) {
	evaluate := filepath.Join(os.Getenv("MBX_TEST_SERVICE_DIR"), "evaluate.mjs")
	out, err := output(exec.Command("node", evaluate, filepath.Join(clone, ".railway/railway.ts")))
	if err != nil {
		return nil, err
	}
	var project struct{ Resources []resource }
	err = json.Unmarshal([]byte(out), &project)
	return project.Resources, err
}

func (p *platform) applyConfig(clone string) error {
	resources, err := evaluateConfig(clone)
	if err != nil {
		return err
	}
	for _, name := range p.volumes.apply(resources) {
		p.t.Errorf("the apply has deleted the volume %s", name)
	}
	service := resources[0]
	p.settings, p.dockerfile = service.Deploy, service.Build.DockerfilePath
	maps.DeleteFunc(p.variables, func(name, _ string) bool { return service.Variables[name].Type != "preserve" })
	for name, v := range service.Variables {
		switch v.Type {
		case "preserve":
		case "reference":
			p.variables[name] = "${{" + strings.TrimPrefix(v.Resource, "bucket.") + "." + v.Output + "}}"
		default:
			p.variables[name] = v.Value
		}
	}
	return nil
}

var references = strings.NewReplacer(
	"${{backups.BUCKET}}", s3test.Bucket,
	"${{backups.ENDPOINT}}", "https://storage.example",
	"${{backups.REGION}}", s3test.Region,
	"${{backups.ACCESS_KEY_ID}}", s3test.AccessKeyID,
	"${{backups.SECRET_ACCESS_KEY}}", s3test.SecretAccessKey,
)

// renderVariables returns the service's variables with their references resolved, and Railway's own.
func (p *platform) renderVariables() map[string]string {
	rendered := map[string]string{
		"RAILWAY_PROJECT_NAME":      "agentmbx",
		"RAILWAY_ENVIRONMENT_NAME":  "production",
		"RAILWAY_SERVICE_ID":        "service-1",
		"RAILWAY_SERVICE_NAME":      "relay",
		"RAILWAY_PUBLIC_DOMAIN":     "relay.example",
		"RAILWAY_VOLUME_NAME":       "relay-volume",
		"RAILWAY_VOLUME_MOUNT_PATH": p.settings.RequiredMountPath,
	}
	if p.adminPort.Load() != nil { // Railway does not say which of several domains it names
		rendered["RAILWAY_PUBLIC_DOMAIN"] = adminDomain
	}
	for name, value := range p.variables {
		rendered[name] = references.Replace(value)
		if strings.Contains(rendered[name], "${{") {
			p.t.Errorf("%s refers to a variable that the project lacks: %s", name, value)
		}
	}
	return rendered
}

// deploy begins a deployment and, like Railway, does not wait for it. With a volume, the previous one stops first.
func (p *platform) deploy() *deployment {
	id := fmt.Sprint(len(p.deployments) + 1)
	env := slices.Concat(p.image.Env, testkit.DistantSchedules(),
		[]string{"HOME=/root", "PORT=" + servicePort, "RAILWAY_DEPLOYMENT_ID=deployment-" + id, "RAILWAY_REPLICA_ID=replica-" + id})
	for name, value := range p.renderVariables() {
		env = append(env, name+"="+value)
	}
	ctx, remove := context.WithCancel(p.t.Context())
	d := &deployment{deploySettings: p.settings, image: p.image, env: env, volume: p.volume, remove: remove}
	d.succeeded, d.ended = make(chan struct{}), make(chan struct{})
	previous := p.latestLocked()
	p.deployments = append(p.deployments, d)
	p.running.Go(func() {
		defer close(d.ended)
		defer remove()
		if previous != nil {
			previous.stop()
		}
		p.running.Go(func() { d.checkHealth(ctx) })
		if err := d.run(ctx, p.builder); err != nil {
			p.t.Errorf("deployment %s: %v", id, err)
		}
	})
	return d
}

// latest returns the newest deployment, or nil.
func (p *platform) latest() *deployment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latestLocked()
}

func (p *platform) latestLocked() *deployment {
	if len(p.deployments) == 0 {
		return nil
	}
	return p.deployments[len(p.deployments)-1]
}

// connectSSH returns the deployment that an SSH connection reaches.
func (p *platform) connectSSH() (*deployment, error) {
	if !p.hasRun("ssh keys add") {
		return nil, errors.New("no SSH key is registered")
	}
	d := p.latestLocked()
	if !d.isActive() {
		return nil, errors.New("the service has no active deployment")
	}
	return d, nil
}

// logs returns the output of every deployment.
func (p *platform) logs() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all strings.Builder
	for i, d := range p.deployments {
		fmt.Fprintf(&all, "deployment %d:\n%s", i+1, &d.log)
	}
	return all.String()
}
