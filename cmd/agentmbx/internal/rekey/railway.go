package rekey

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/railwaysetup"
	"github.com/agentmbx/agentmbx/railway"
)

// waitDelay limits the wait for the output of a process that a command has left behind.
const waitDelay = 10 * time.Second

// linkedService is the Railway service that the working directory is linked to.
type linkedService struct{ service railwaysetup.Service }

// Railway returns the platform of the service that the working directory is linked to.
func Railway() Platform { return &linkedService{} }

func (p *linkedService) describe() description {
	v := p.service.Variables
	name := fmt.Sprintf("the Railway service %s in %s", v[railway.EnvService], v[railway.EnvEnvironment])
	return description{
		name: name, id: name + " (" + cmp.Or(v["RAILWAY_SERVICE_ID"], "no ID") + ")", parent: ".", prefix: "railway ssh -- ",
		restart: "deploy once", restarting: "deploying",
		stateAdvice: "the service must run version 0.13.0 or later; if it cannot start, follow docs/deploy/railway-recovery.md#if-the-key-is-lost",
	}
}

func (p *linkedService) readVariables(ctx context.Context) (_ map[string]string, err error) {
	p.service, err = railwaysetup.List(ctx)
	return p.service.Variables, err
}

// checkVariables ignores an error that the service has without the new values, because a sealed
// variable or the volume may supply what is missing.
func (p *linkedService) checkVariables(list []variable) error {
	changes := map[string]string{}
	for _, v := range list {
		changes[v.name] = v.value
	}
	if _, before := p.service.Settings(nil); before != nil {
		return nil
	}
	_, err := p.service.Settings(changes)
	return err
}

func (*linkedService) protect(path string) error { return railwaysetup.Ignore(path) }

func (*linkedService) setVariables(ctx context.Context, list []variable) error {
	for _, v := range list {
		if err := railwaysetup.Set(ctx, v.name, v.value); err != nil {
			return err
		}
	}
	return nil
}

func (*linkedService) deleteVariable(ctx context.Context, name string) error {
	return railwaysetup.Delete(ctx, name)
}

func (*linkedService) awaitRestart(ctx context.Context) error {
	return railwaysetup.AwaitDeployment(ctx)
}

func (*linkedService) restart(ctx context.Context) error { return railwaysetup.Redeploy(ctx) }

// command passes only fixed words, because versions of the Railway CLI quote them differently.
func (*linkedService) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "railway", append([]string{"ssh", "--", "agentmbx", "relay"}, args...)...)
	cmd.WaitDelay = waitDelay
	return cmd
}
