package railwaysetup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// deployTimeout allows for a build, a restore and the health check.
const deployTimeout = 30 * time.Minute

type deployment struct{ ID, Status string }

func (d deployment) isUnderWay() bool {
	return slices.Contains([]string{"QUEUED", "WAITING", "INITIALIZING", "BUILDING", "DEPLOYING"}, d.Status)
}

// listDeployments returns the newest first.
func listDeployments(ctx context.Context) (list []deployment, err error) {
	out, err := runCLI(ctx, "", "deployment", "list", "--json")
	if err != nil {
		return nil, fmt.Errorf("railway deployment list: %w", err)
	}
	if json.Unmarshal(out, &list) != nil || list == nil {
		return nil, errors.New("railway deployment list --json did not print a JSON array")
	}
	return list, nil
}

// awaitLatest polls until the service's latest deployment, which is zero if it has none, satisfies done.
func awaitLatest(ctx context.Context, done func(deployment) bool) (latest deployment, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, deployTimeout, fmt.Errorf("the deployment has not ended after %s", deployTimeout))
	defer cancel()
	for pause := 250 * time.Millisecond; ; pause = min(2*pause, 5*time.Second) {
		list, err := listDeployments(ctx)
		if len(list) > 0 {
			latest = list[0]
		}
		if err != nil || done(latest) {
			return latest, err
		}
		select {
		case <-ctx.Done():
			return latest, context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// AwaitDeployment waits until no deployment is under way, whether or not it succeeds.
func AwaitDeployment(ctx context.Context) error {
	_, err := awaitLatest(ctx, func(d deployment) bool { return !d.isUnderWay() })
	return err
}

// Redeploy deploys the latest deployment's image with the current variables, and waits until it serves.
func Redeploy(ctx context.Context) error {
	before, err := awaitLatest(ctx, func(d deployment) bool { return !d.isUnderWay() })
	if err != nil {
		return err
	}
	if _, err := runCLI(ctx, "", "redeploy", "--yes"); err != nil {
		return fmt.Errorf("railway redeploy: %w", err)
	}
	after, err := awaitLatest(ctx, func(d deployment) bool { return d.ID != before.ID && !d.isUnderWay() })
	if err == nil && after.Status != "SUCCESS" {
		err = fmt.Errorf("the deployment has ended as %s: see railway logs --latest --deployment --lines 20", cmdutil.Printable(after.Status))
	}
	return err
}
