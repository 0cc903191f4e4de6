package rekey

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const unit = "agentmbx-relay"

// systemd is the installed service.
type systemd struct{ program, storeDir string }

// Systemd returns the platform of the relay with the settings s, which r has just read. It refuses
// any relay but the installed service.
func Systemd(r *config.Reader, s config.Settings) (Platform, error) {
	if storage.Locate(s).Shared() {
		return nil, fmt.Errorf("nothing was changed: %w", errDatabase)
	}
	if _, onRailway := config.Platform(); onRailway {
		return nil, errkind.Refused(errors.New("nothing was changed, because a deployment cannot set its own variables: add --railway, and run this command in your clone, without railway ssh"))
	}
	if !r.IsService() {
		return nil, errkind.Refused(fmt.Errorf("nothing was changed, because the relay in %s is not the systemd service: %sfor Railway, add --railway; for any other relay, follow %s",
			s.StoreDir, config.ServiceHint(), stepsByHand))
	}
	if _, err := exec.LookPath("systemctl"); err != nil {
		return nil, errkind.Refused(fmt.Errorf("nothing was changed, because the relay cannot be restarted: %w; follow %s", err, stepsByHand))
	}
	program, err := os.Executable()
	return systemd{program, s.StoreDir}, err
}

func (systemd) describe() description {
	return description{
		name: "the service " + unit, id: unit, parent: filepath.Dir(config.ServiceEnvFile), envFile: config.ServiceEnvFile, isLocal: true, prefix: "sudo ",
		restart: "restart the relay once", restarting: "restarting the relay",
		stateAdvice: "a relay that is new must start once, and a lost or damaged store must be restored first",
	}
}

func (systemd) readVariables(context.Context) (map[string]string, error) {
	file, err := config.ReadEnvFile(config.ServiceEnvFile)
	if err != nil {
		return nil, err
	}
	return file.Variables(), nil
}

// checkVariables has nothing to add to ReadState, which checks the file that the relay will read.
func (systemd) checkVariables([]variable) error { return nil }

func (systemd) protect(string) error { return nil }

func (systemd) setVariables(_ context.Context, list []variable) error {
	return editEnvFile(func(file *config.EnvFile) {
		for _, v := range list {
			file.Set(v.name, v.value)
		}
	})
}

func (systemd) deleteVariable(_ context.Context, name string) error {
	return editEnvFile(func(file *config.EnvFile) { file.Delete(name) })
}

func editEnvFile(edit func(*config.EnvFile)) error {
	file, err := config.ReadEnvFile(config.ServiceEnvFile)
	if err == nil {
		edit(file)
		err = file.Save()
	}
	if err != nil {
		return fmt.Errorf("edit %s: %w", config.ServiceEnvFile, err)
	}
	return nil
}

// awaitRestart need not wait, because systemd merges a second restart with one that is under way.
func (systemd) awaitRestart(context.Context) error { return nil }

// restart is one request, which systemd completes even if this process dies.
func (systemd) restart(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, "systemctl", "restart", unit)
	cmd.WaitDelay = waitDelay
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl restart %s: %w; see journalctl -u %[1]s", unit, explainExit(err, string(out)))
	}
	return nil
}

// command runs a new process, which reads the edited file as the operator's next command will.
func (p systemd) command(ctx context.Context, args ...string) *exec.Cmd {
	args = append([]string{"relay"}, args...)
	return exec.CommandContext(ctx, p.program, append(args, "--store-dir", p.storeDir)...)
}
