//go:build integration

package e2e

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
)

// railwayResource is a service, volume or bucket as Railway's npm package describes it.
type railwayResource struct {
	Address           string
	Config            struct{ Region string }
	Build, Deploy     map[string]json.RawMessage
	Variables         map[string]struct{ Type, Value, Resource, Output string }
	VolumeAttachments map[string]struct{ Volume, MountPath string }
}

// declared returns the variables that applying the configuration sets, with references in
// Railway's ${{name.KEY}} syntax.
func (r railwayResource) declared() map[string]string {
	vars := map[string]string{}
	for name, v := range r.Variables {
		switch v.Type {
		case "preserve":
		case "reference":
			vars[name] = "${{" + strings.TrimPrefix(v.Resource, "bucket.") + "." + v.Output + "}}"
		default:
			vars[name] = v.Value
		}
	}
	return vars
}

func repositoryFile(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("../../../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// evaluateRailwayTS type-checks .railway/railway.ts after replacing each old, new pair in
// edits, and returns its resources.
func evaluateRailwayTS(t *testing.T, edits ...string) []railwayResource {
	suite := os.Getenv("MBX_TEST_SERVICE_DIR")
	if suite == "" {
		t.Fatal("MBX_TEST_SERVICE_DIR is not set: run .ci/integration railway")
	}
	pin := regexp.MustCompile(`"railway": "[\d.]+"`).Find(repositoryFile(t, ".railway/package.json"))
	if pin == nil || !strings.Contains(string(repositoryFile(t, ".ci/services/railway/package.json")), string(pin)) {
		t.Fatalf(".railway/package.json has %s; want the version that this suite installs", pin)
	}
	dir := t.TempDir()
	if err := os.Symlink(filepath.Join(suite, "node_modules"), filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"railway.ts", "package.json"} {
		text := strings.NewReplacer(edits...).Replace(string(repositoryFile(t, ".railway/"+name)))
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	node := func(args ...string) []byte {
		cmd := exec.CommandContext(t.Context(), "node", args...)
		cmd.Dir, cmd.Stderr = dir, t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("node %q: %v\n%s", args, err, out)
		}
		return out
	}
	node("node_modules/typescript/bin/tsc", "--noEmit", "--strict", "--erasableSyntaxOnly", "--module", "nodenext", "--target", "es2022", "railway.ts")

	var project struct {
		Partial   string
		Resources []railwayResource
	}
	if err := json.Unmarshal(node(filepath.Join(suite, "evaluate.mjs"), "railway.ts"), &project); err != nil {
		t.Fatal(err)
	}
	if project.Partial == "" {
		t.Error("the file exports no partial name, so an apply would delete the project's other services")
	}
	return project.Resources
}

// serviceOnVolume returns the relay's service as the unmodified railway.ts declares it.
func serviceOnVolume(t *testing.T) railwayResource {
	resources := evaluateRailwayTS(t)
	var addresses []string
	for _, r := range resources {
		addresses = append(addresses, r.Address)
	}
	if want := []string{"service.relay", "volume.relay-volume", "bucket.backups"}; !slices.Equal(addresses, want) {
		t.Fatalf("got resources %v; want %v", addresses, want)
	}
	service, volume := resources[0], resources[1]
	if got := service.VolumeAttachments["relay-volume"]; got.Volume != volume.Address || got.MountPath != "/data" {
		t.Errorf("got volumes %v; want %s at /data", service.VolumeAttachments, volume.Address)
	}
	// Flatten the single region, because railway.toml counts replicas without naming one.
	var regions map[string]map[string]json.RawMessage
	if err := json.Unmarshal(service.Deploy["multiRegionConfig"], &regions); err != nil || len(regions) != 1 || regions[volume.Config.Region] == nil {
		t.Fatalf("got regions %s, %v; want only the volume's, %s", service.Deploy["multiRegionConfig"], err, volume.Config.Region)
	}
	delete(service.Deploy, "multiRegionConfig")
	maps.Copy(service.Deploy, regions[volume.Config.Region])
	return service
}

func TestRailwayConfig(t *testing.T) {
	service := serviceOnVolume(t)

	t.Run("with a database", func(t *testing.T) {
		resources := evaluateRailwayTS(t, "useDatabase = false", "useDatabase = true", `["relay-volume"]`, "[]", `"relay-volume"`, `""`)
		got := resources[0]
		if len(resources) != 2 || len(got.VolumeAttachments) != 0 || got.Deploy["requiredMountPath"] != nil ||
			!strings.Contains(string(got.Deploy["multiRegionConfig"]), `"numReplicas":2`) {
			t.Errorf("got %+v; want two replicas and no volume", resources)
		}
		// Converting the database to high availability points the URL at another service.
		for _, database := range []string{"Postgres", "Postgres HA"} {
			for _, v := range railway.Vars(railway.VarOptions{Bucket: "backups", Database: database}) {
				value, set := got.declared()[v.Name]
				changed := !set || value != v.Value
				if changed && got.Variables[v.Name].Type != "preserve" {
					t.Errorf("an apply changes %s from %q to %q", v.Name, v.Value, value)
				}
			}
		}
	})

	t.Run("with a named database", func(t *testing.T) {
		got := evaluateRailwayTS(t, `databaseName: string = ""`, `databaseName: string = "Postgres"`)[0]
		if len(got.VolumeAttachments) != 0 || got.declared()["MBX_RELAY_DATABASE_URL"] != "${{Postgres.DATABASE_URL}}" {
			t.Errorf("got %+v; want the database's URL and no volume", got)
		}
	})

	t.Run("with a restored volume", func(t *testing.T) {
		const name = "2026-08-14 03:00 UTC"
		resources := evaluateRailwayTS(t, `volumeName = "relay-volume"`, `volumeName = "`+name+`"`)
		if got := resources[0].VolumeAttachments; len(got) != 1 || got[name].Volume != resources[1].Address || got[name].MountPath != "/data" {
			t.Errorf("got volumes %v; want only %s at /data", got, name)
		}
	})

	t.Run("matches railway.toml", func(t *testing.T) {
		var got []string
		for _, table := range []map[string]json.RawMessage{service.Build, service.Deploy} {
			for key, value := range table {
				got = append(got, key+" = "+string(value))
			}
		}
		want := regexp.MustCompile(`(?m)^\w+ = .*$`).FindAllString(string(repositoryFile(t, "railway.toml")), -1)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
	})

	t.Run("matches railway vars", func(t *testing.T) {
		operators := []string{"MBX_RELAY_KEY", "MBX_RELAY_INIT", "MBX_RELAY_AUTHORITY", "MBX_RELAY_PUBLIC_URL",
			"MBX_RELAY_TRUST_PROXY", "MBX_BACKUP_AGE_RECIPIENT", "MBX_BACKUP_AGE_IDENTITY"}
		want := map[string]string{}
		for _, v := range railway.Vars(railway.VarOptions{Bucket: "backups", PublicURL: "https://relay.example", Cloudflare: true}) {
			if !slices.Contains(operators, v.Name) {
				want[v.Name] = v.Value
			} else if got := service.Variables[v.Name]; got.Type != "preserve" {
				t.Errorf("%s: got %+v; want it preserved", v.Name, got)
			}
		}
		if got := service.declared(); !maps.Equal(got, want) {
			t.Errorf("got %v; want %v", got, want)
		}
	})

	t.Run("passes railway check", func(t *testing.T) {
		env := onVolume(t.TempDir(), quietPort(t), "MBX_LOG_FORMAT=json",
			"MBX_RELAY_KEY="+runProgram(t, nil, "relay", "keygen").out, "MBX_BACKUP_ALLOW_UNENCRYPTED=true",
			"MBX_METRICS=admin", "MBX_HEARTBEAT_URL=http://127.0.0.1:1/ping", `MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":"http://127.0.0.1:1/hook"}}}`)
		bucket := strings.NewReplacer("${{backups.BUCKET}}", "backups-1", "${{backups.ENDPOINT}}", "http://127.0.0.1:"+quietPort(t),
			"${{backups.REGION}}", "auto", "${{backups.ACCESS_KEY_ID}}", "id", "${{backups.SECRET_ACCESS_KEY}}", "secret")
		for name, value := range service.declared() {
			env = append(env, name+"="+bucket.Replace(value))
		}
		r := runProgram(t, env, "railway", "check", "--json")
		var report railway.Report
		if err := json.Unmarshal([]byte(r.out), &report); err != nil || !report.Healthy {
			t.Fatalf("got %+v, %v; want a healthy report", r, err)
		}
		for _, f := range report.Checks {
			// The test has no mounted volume and no running relay, and its disk may be small.
			if f.Level != railway.LevelOK && !slices.Contains([]string{"volume", "room", "relay"}, f.Name) {
				t.Errorf("got %+v; want ok", f)
			}
		}
	})
}
