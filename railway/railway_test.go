package railway_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/railway"
)

func from(env map[string]string) func(string) string {
	return func(name string) string { return env[name] }
}

func TestDetect(t *testing.T) {
	tests := []struct {
		name string
		env  map[string]string
		want bool
	}{
		{"nothing", nil, false},
		{"a port alone", map[string]string{"PORT": "8080"}, false},
		{"a deployment's id alone names a lock's holder", map[string]string{"RAILWAY_DEPLOYMENT_ID": "dep-1"}, false},
		{"git alone", map[string]string{"RAILWAY_GIT_COMMIT_SHA": "0123", "RAILWAY_GIT_BRANCH": "main"}, false},
		{"the variables one sets oneself", map[string]string{"RAILWAY_RUN_UID": "0", "RAILWAY_DEPLOYMENT_DRAINING_SECONDS": "30", "RAILWAY_DOCKERFILE_PATH": "x"}, false},
		{"an empty variable is none", map[string]string{"RAILWAY_SERVICE_NAME": ""}, false},
		{"environment", map[string]string{"RAILWAY_ENVIRONMENT_NAME": "production"}, true},
		{"service", map[string]string{"RAILWAY_SERVICE_NAME": "relay"}, true},
		{"volume", map[string]string{"RAILWAY_VOLUME_MOUNT_PATH": "/data"}, true},
		{"a volume whose path is none is Railway all the same", map[string]string{"RAILWAY_VOLUME_MOUNT_PATH": "data"}, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p, got := railway.Detect(from(tt.env))
			if got != tt.want {
				t.Errorf("got %v; want %v", got, tt.want)
			}
			if !got && len(p.Defaults()) != len((railway.Platform{}).Defaults()) {
				t.Errorf("got %+v; want nothing of a platform", p)
			}
		})
	}
}

func TestDetectReads(t *testing.T) {
	p, _ := railway.Detect(from(map[string]string{
		"RAILWAY_ENVIRONMENT_NAME": "production", "RAILWAY_SERVICE_NAME": "relay", "RAILWAY_DEPLOYMENT_ID": "dep-1", "RAILWAY_REPLICA_ID": "rep-1",
		"RAILWAY_VOLUME_MOUNT_PATH": "/data/", "RAILWAY_VOLUME_NAME": "relay-volume", "RAILWAY_PUBLIC_DOMAIN": "Relay-Production.up.railway.app", "PORT": "08080",
		"RAILWAY_DEPLOYMENT_DRAINING_SECONDS": "30", "RAILWAY_DEPLOYMENT_OVERLAP_SECONDS": "0", "RAILWAY_RUN_UID": "0", "RAILWAY_DOCKERFILE_PATH": "railway/Dockerfile",
	}))
	want := railway.Platform{
		Environment: "production", Service: "relay", Deployment: "dep-1", Replica: "rep-1",
		Volume: "/data", VolumeName: "relay-volume", PublicDomain: "relay-production.up.railway.app", Port: "8080",
		Draining: 30 * time.Second, Overlap: 0, Healthcheck: -1, RunUID: "0", Dockerfile: "railway/Dockerfile",
	}
	if got, want := p.Defaults(), []railway.Default{
		{Key: "bind", Value: "::", From: "Railway"},
		{Key: "trust_proxy", Value: "real-ip", From: "Railway"},
		{Key: "log_format", Value: "json", From: "Railway"},
		{Key: "store_dir", Value: "/data", From: "RAILWAY_VOLUME_MOUNT_PATH"},
		{Key: "public_url", Value: "https://relay-production.up.railway.app", From: "RAILWAY_PUBLIC_DOMAIN"},
	}; !slices.Equal(got, want) {
		t.Errorf("got defaults %+v; want %+v", got, want)
	}
	if !reflect.DeepEqual(p, want) {
		t.Errorf("got %+v; want %+v", p, want)
	}
}

// An invalid value is ignored and reported, and the report does not quote it.
func TestDetectHostileValues(t *testing.T) {
	long := strings.Repeat("a", 5000)
	tests := map[string][]string{
		"RAILWAY_VOLUME_MOUNT_PATH":           {"data", "./data", "/", "//", "/./", "/data/..", "/data\n", "/da\x00ta", "/data\x1b[2J", "/" + long},
		"RAILWAY_PUBLIC_DOMAIN":               {"https://x.example", "x.example/", "x.example:443", "u:p@x.example", "x.example\n", "x example", "localhost", "-x.example", "x..example", "10.0.0.1", long + ".example", "x.example?q"},
		"PORT":                                {"http", "0", "-1", "65536", "80 ", "8080\n", long},
		"RAILWAY_DEPLOYMENT_DRAINING_SECONDS": {"30s", "-1", "1e3", "86401", "99999999999999999999", " 30"},
		"RAILWAY_DEPLOYMENT_OVERLAP_SECONDS":  {"no"},
		"RAILWAY_HEALTHCHECK_TIMEOUT_SEC":     {"5m"},
		"RAILWAY_RUN_UID":                     {"root", "-1", "4294967295"},
		"RAILWAY_SERVICE_NAME":                {"re\nlay", "\x1b[31m", long},
		"RAILWAY_ENVIRONMENT_NAME":            {"pro\tduction"},
		"RAILWAY_DEPLOYMENT_ID":               {"dep\r1"},
		"RAILWAY_VOLUME_NAME":                 {"\u202evol"},
	}
	for name, values := range tests {
		for _, v := range values {
			p, on := railway.Detect(from(map[string]string{"RAILWAY_ENVIRONMENT_NAME": "production", name: v}))
			f := p.Fault(name)
			if !on || f == nil || len(p.Faults) != 1 {
				t.Errorf("%s=%.40q: got faults %+v; want one of it", name, v, p.Faults)
				continue
			}
			if strings.Contains(f.Error(), v) && len(v) > 2 {
				t.Errorf("%s=%.40q: got %q; want nothing of the value", name, v, f)
			}
			for _, d := range p.Defaults() {
				if d.From == name || strings.Contains(d.Value, v) && len(v) > 2 {
					t.Errorf("%s=%.40q: got default %+v; want none from it", name, v, d)
				}
			}
		}
	}
}

func TestDetectCleansThePath(t *testing.T) {
	for _, v := range []string{"/data", "/data/", "/data//", "//data", "/x/../data", "/./data/."} {
		if p, _ := railway.Detect(from(map[string]string{"RAILWAY_VOLUME_MOUNT_PATH": v})); p.Volume != "/data" || len(p.Faults) > 0 {
			t.Errorf("%q: got %q, %v; want /data", v, p.Volume, p.Faults)
		}
	}
}
