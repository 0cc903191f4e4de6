//go:build integration && linux

package imagetest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	servicePort = "8080"
	serviceURL  = "http://" + serviceAddress + ":" + servicePort
)

// deploySettings are the service's settings in .railway/railway.ts.
type deploySettings struct {
	HealthcheckPath, RequiredMountPath  string
	HealthcheckTimeout, DrainingSeconds int
	RestartPolicyMaxRetries             int
}

// A deployment is one container, with the image and variables that the service had at its creation.
type deployment struct {
	deploySettings
	image  *image
	env    []string
	volume string
	remove context.CancelFunc

	succeeded chan struct{} // closed when the health check passes; Railway does not repeat it
	ended     chan struct{}
	log       testkit.Buffer
	pid       atomic.Int64 // of the container's first process, or 0 if that is not running
	killed    atomic.Bool  // makes stop send SIGKILL
	exits     atomic.Int64 // that the platform did not ask for
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (d *deployment) isActive() bool { return d != nil && isClosed(d.succeeded) && d.pid.Load() != 0 }

func (d *deployment) isDeploying() bool { return !isClosed(d.succeeded) && !isClosed(d.ended) }

func (d *deployment) status() string {
	switch {
	case d.isDeploying():
		return "DEPLOYING"
	case !isClosed(d.succeeded):
		return "FAILED"
	case isClosed(d.ended):
		return "CRASHED"
	}
	return "SUCCESS"
}

// wait returns when the deployment has succeeded or failed.
func (d *deployment) wait() error {
	select {
	case <-d.succeeded:
		return nil
	case <-d.ended:
		return errors.New("the deployment failed")
	}
}

func (d *deployment) stop() {
	d.remove()
	<-d.ended
}

// run creates the container, and restarts it after failures until ctx ends or the policy gives up.
func (d *deployment) run(ctx context.Context, b *builder) (err error) {
	if d.image.User != "" {
		return errors.New("the imitation does not support USER")
	}
	container, err := b.run("from", "--pull-never", d.image.id)
	if err != nil {
		return err
	}
	defer func() {
		_, removeErr := b.run("rm", container)
		err = errors.Join(err, removeErr)
	}()
	root, err := b.run("mount", container)
	if err != nil {
		return err
	}
	for range 1 + d.RestartPolicyMaxRetries {
		code, err := d.runProcess(ctx, root)
		if ctx.Err() != nil {
			if code != 0 && isClosed(d.succeeded) && !d.killed.Load() {
				return fmt.Errorf("got exit code %d after %s; want 0", code, d.image.StopSignal)
			}
			return nil
		}
		d.exits.Add(1)
		if err != nil || code == 0 {
			return err
		}
	}
	return nil
}

// containerScript does a container runtime's job, because buildah run ignores ENTRYPOINT and, with
// chroot isolation, has no PID namespace. Each command replaces the last, so the entrypoint is PID 1.
const containerScript = `
root=$1 volume=$2 path=$3
shift 3
mkdir -p "$root$path"
cp /etc/hosts "$root/etc/"
mount --bind "$root" "$root"
mount --bind "$volume" "$root$path"
mount -t proc proc "$root/proc"
for device in null zero urandom tty; do
	touch "$root/dev/$device"
	mount --bind /dev/$device "$root/dev/$device"
done
exec nsenter --net=` + serviceNetwork + ` chroot "$root" /bin/env -i "$@"
`

func (d *deployment) runProcess(ctx context.Context, root string) (code int, err error) {
	args := []string{"-euc", containerScript, "sh", root, d.volume, d.RequiredMountPath}
	cmd := exec.CommandContext(ctx, "sh", slices.Concat(args, d.env, d.image.Entrypoint, d.image.Cmd)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	cmd.Stdout, cmd.Stderr = &d.log, &d.log
	cmd.Cancel = func() error {
		if d.killed.Load() {
			return cmd.Process.Kill()
		}
		return cmd.Process.Signal(unix.SignalNum(d.image.StopSignal))
	}
	cmd.WaitDelay = time.Duration(d.DrainingSeconds) * time.Second
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	d.pid.Store(int64(cmd.Process.Pid))
	defer d.pid.Store(0)
	if err := cmd.Wait(); cmd.ProcessState == nil {
		return 0, err
	}
	return cmd.ProcessState.ExitCode(), nil
}

// checkHealth polls the container until it passes the health check, and removes it after the timeout.
func (d *deployment) checkHealth(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(d.HealthcheckTimeout)*time.Second)
	defer cancel()
	request := testkit.Must(http.NewRequestWithContext(ctx, http.MethodGet, serviceURL+d.HealthcheckPath, nil))
	request.Host = "healthcheck.railway.app"
	for range time.Tick(100 * time.Millisecond) {
		if ctx.Err() != nil {
			d.remove()
			return
		}
		response, err := direct.RoundTrip(request)
		if err != nil {
			continue // not listening yet
		}
		response.Body.Close()
		if response.StatusCode == http.StatusOK {
			close(d.succeeded)
			return
		}
	}
}

// shellCommand returns the arguments of a root shell in the container. The kernel kills it with the container.
func (d *deployment) shellCommand(script string) []string {
	enter := []string{"/usr/bin/nsenter", "--target", strconv.FormatInt(d.pid.Load(), 10), "--pid", "--mount", "--net", "--root", "--wd"}
	return slices.Concat(enter, []string{"/bin/env", "-i"}, d.env, []string{"/bin/sh", "-c", script})
}
