package railway_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// tomlKeys maps the keys that Railway documents to their tables.
var tomlKeys = map[string]string{
	"builder": "build", "dockerfilePath": "build",
	"healthcheckPath": "deploy", "healthcheckTimeout": "deploy", "restartPolicyType": "deploy", "restartPolicyMaxRetries": "deploy",
	"numReplicas": "deploy", "requiredMountPath": "deploy", "overlapSeconds": "deploy", "drainingSeconds": "deploy",
}

// railway.toml must agree with Vars and contain no harmful key. A start command would
// replace the entrypoint, a schedule expects the relay to exit, and a sleeping service does
// not respond.
func TestRailwayTOML(t *testing.T) {
	b, err := os.ReadFile("../railway.toml")
	testkit.NoError(t, err)
	table, got := "", map[string]string{}
	entry := regexp.MustCompile(`^(\w+) = ("[^"]*"|\d+)$`)
	for line := range strings.Lines(string(b)) {
		line = strings.TrimSpace(line)
		m := entry.FindStringSubmatch(line)
		switch {
		case line == "" || strings.HasPrefix(line, "#"):
			continue
		case strings.HasPrefix(line, "["):
			table = strings.Trim(line, "[]")
		case m == nil:
			t.Errorf("got the line %q; want a key and its value", line)
		case tomlKeys[m[1]] != table:
			t.Errorf("got %s in %s; want only documented keys, in their tables", m[1], table)
		default:
			got[m[1]] = strings.Trim(m[2], `"`)
		}
	}
	for _, v := range railway.Vars(railway.VarOptions{KeyFile: "relay.key"}) {
		key := map[string]string{
			railway.EnvDockerfile: "dockerfilePath", railway.EnvDraining: "drainingSeconds",
			railway.EnvOverlap: "overlapSeconds", railway.EnvHealthcheck: "healthcheckTimeout",
		}[v.Name]
		if key != "" && got[key] != v.Value {
			t.Errorf("got %s = %q; want %q, as in %s", key, got[key], v.Value, v.Name)
		}
	}
	for key, want := range map[string]string{"builder": "DOCKERFILE", "healthcheckPath": "/readyz", "restartPolicyType": "ON_FAILURE", "numReplicas": "1", "requiredMountPath": "/data"} {
		if got[key] != want {
			t.Errorf("got %s = %q; want %q", key, got[key], want)
		}
	}
	if _, err := os.Stat(filepath.Join("..", got["dockerfilePath"])); err != nil {
		t.Error(err)
	}
}
