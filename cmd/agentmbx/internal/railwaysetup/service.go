package railwaysetup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Service describes a Railway service.
type Service struct {
	Variables map[string]string // a sealed one is "", or is absent with an older Railway CLI

	state      state
	historyErr error // why its deployments could not be listed
}

const cannotList = "the variables cannot be listed; install the Railway CLI, and run railway login and railway service link in this folder"

// List returns the service that the working directory is linked to.
func List(ctx context.Context) (Service, error) {
	out, err := runCLI(ctx, "", "variable", "list", "--json")
	if err != nil {
		return Service{}, fmt.Errorf("%s: %w", cannotList, err)
	}
	var listed map[string]*string
	if json.Unmarshal(out, &listed) != nil { // the error may quote a secret
		return Service{}, errors.New(cannotList + ": railway variable list --json did not print a JSON object of variables")
	}
	s := Service{Variables: map[string]string{}}
	for name, value := range listed {
		if value == nil {
			s.Variables[name] = ""
		} else if text := strings.TrimSpace(*value); text != "" {
			s.Variables[name] = text
		}
	}
	s.state, s.historyErr = s.findState(ctx)
	return s, ctx.Err()
}

// count returns the number of variables that match a step's pattern.
func (s Service) count(pattern string) (n int) {
	re := regexp.MustCompile(pattern)
	for name, value := range s.Variables {
		if re.MatchString(name + ":" + value) {
			n++
		}
	}
	return n
}

// Has reports whether the service lists a variable or its _FILE form, other than the mark of an unfinished set-up.
func (s Service) Has(name string) bool {
	return s.count(anyOf(name)) > 0 && s.Variables[name] != unfinished
}

// IsNew reports whether the service has yet to get a relay.
func (s Service) IsNew() bool { return s.state != hasRelay && s.state != unknown }

// PublicURL returns the relay's URL, or "" if the service lists none and has no domain.
func (s Service) PublicURL() string {
	if domain := s.Variables[railway.EnvDomain]; domain != "" {
		return cmp.Or(s.Variables[envPublicURL], "https://"+domain)
	}
	return s.Variables[envPublicURL]
}

// HasSameSettings reports whether two listings agree on the relay's own variables, and on whether it exists.
func (s Service) HasSameSettings(other Service) bool {
	for name, value := range s.Variables {
		if strings.HasPrefix(name, "MBX_") && other.Variables[name] != value {
			return false
		}
	}
	return s.state == other.state && s.count(isSetting) == other.count(isSetting)
}

// standIns replace the values that only Railway knows: references and sealed variables.
var standIns = map[string]string{
	EnvBucket:               "s3://bucket/relay",
	"AWS_ACCESS_KEY_ID":     "unknown",
	"AWS_SECRET_ACCESS_KEY": "unknown",
	config.EnvDatabaseURL:   "postgres://database.invalid/relay",
}

// Settings returns the relay's settings after the changes, or why it would refuse them.
func (s Service) Settings(changes map[string]string) (config.Settings, error) {
	variables := map[string]string{}
	maps.Copy(variables, s.Variables)
	maps.Copy(variables, changes)
	for name, value := range variables {
		if value == "" || strings.Contains(value, "${{") {
			variables[name] = standIns[name]
		}
	}
	key, isListed := s.Variables[EnvKey]
	if isSealed := isListed && key == ""; isSealed && variables[config.EnvDatabaseURL] == standIns[config.EnvDatabaseURL] {
		delete(variables, config.EnvDatabaseURL) // a database would be refused for lack of the key
	}
	variables[envPublicURL] = Service{Variables: variables}.PublicURL()
	settings, err := config.ParseVariables(variables)
	if err != nil {
		return settings, err
	}
	return settings, errkind.Usage(daemon.Check(settings))
}

// Apply sets the variables without deploying. In each batch, the secrets go first, through
// standard input. Railway then sets the rest in one request.
func (c Changes) Apply(ctx context.Context) error {
	if err := c.apply(ctx); err != nil {
		return fmt.Errorf("%w; the set-up is unfinished: run this command again before you deploy", err)
	}
	return nil
}

func (c Changes) apply(ctx context.Context) error {
	for _, batch := range c.batches {
		var pairs []string
		for _, v := range batch {
			if !config.IsSecret(v.Name) {
				pairs = append(pairs, v.Name+"="+v.Value)
			} else if err := setVariables(ctx, v.Value, v.Name, "--stdin"); err != nil {
				return err
			}
		}
		if len(pairs) > 0 {
			if err := setVariables(ctx, "", pairs...); err != nil {
				return err
			}
		}
	}
	return nil
}

func setVariables(ctx context.Context, secret string, args ...string) error {
	name, _, _ := strings.Cut(args[0], "=")
	args = append([]string{"variable", "set"}, args...)
	if _, err := runCLI(ctx, secret, append(args, "--skip-deploys")...); err != nil {
		return fmt.Errorf("railway variable set %s: %w", name, err)
	}
	return nil
}

// Set sets one variable without deploying.
func Set(ctx context.Context, name, value string) error {
	return Changes{batches: [][]railway.Var{{{Name: name, Value: value}}}}.apply(ctx)
}

// Delete deletes a variable that is set.
func Delete(ctx context.Context, name string) error {
	if _, err := runCLI(ctx, "", "variable", "delete", name); err != nil {
		return fmt.Errorf("railway variable delete %s: %w", name, err)
	}
	return nil
}

const cliTimeout = 2 * time.Minute

// runCLI returns the output of the Railway CLI. Its error includes the CLI's message, unless
// that could quote the secret on its standard input.
func runCLI(ctx context.Context, secret string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, cliTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "railway", args...)
	cmd.Stdin, cmd.WaitDelay = strings.NewReader(secret), 10*time.Second
	out, err := cmd.Output()
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && secret == "" && len(exit.Stderr) > 0 {
		message := strings.Join(strings.Fields(string(exit.Stderr)), " ")
		return nil, fmt.Errorf("%w: %s", err, cmdutil.Printable(message))
	}
	return out, err
}
