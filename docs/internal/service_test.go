package docs_test

import (
	"encoding/xml"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const unitFile = "docs/install/agentmbx-relay.service"

// unitKeys lists the settings that the unit may use. systemd only logs an unknown key, so a
// typo would silently disable a protection.
var unitKeys = map[string][]string{
	"Unit": {"After", "Description", "Documentation", "StartLimitIntervalSec", "Wants"},
	"Service": {"AmbientCapabilities", "CapabilityBoundingSet", "Environment", "EnvironmentFile", "ExecReload", "ExecStart", "Group", "KillMode",
		"LimitNOFILE", "LockPersonality", "MemoryDenyWriteExecute", "NoNewPrivileges", "NotifyAccess", "PrivateDevices", "PrivateTmp", "ProtectClock",
		"ProtectControlGroups", "ProtectHome", "ProtectHostname", "ProtectKernelLogs", "ProtectKernelModules", "ProtectKernelTunables",
		"ProtectProc", "ProtectSystem", "RemoveIPC", "Restart", "RestartSec", "RestrictAddressFamilies", "RestrictNamespaces",
		"RestrictRealtime", "RestrictSUIDSGID", "RuntimeDirectory", "RuntimeDirectoryPreserve", "StateDirectory", "StateDirectoryMode", "SystemCallArchitectures",
		"SystemCallErrorNumber", "SystemCallFilter", "TimeoutStartSec", "TimeoutStopSec", "Type", "UMask", "User"},
	"Install": {"WantedBy"},
}

// requiredUnitSettings are the values that the unit must have.
var requiredUnitSettings = map[string]string{
	"Service.ExecStart": "/usr/local/bin/agentmbx relay serve", "Service.Restart": "on-failure", "Service.KillMode": "mixed",
	"Service.Type": "notify", "Service.TimeoutStartSec": "90s", "Unit.StartLimitIntervalSec": "0", "Service.RuntimeDirectoryPreserve": "restart",
	"Service.User": "agentmbx-relay", "Service.Group": "agentmbx-relay", "Service.UMask": "0077",
	"Service.StateDirectory": "agentmbx-relay", "Service.StateDirectoryMode": "0700", "Service.Environment": "MBX_RELAY_DIR=%S/agentmbx-relay\nMBX_REQUIRE_STORE=true",
	"Service.EnvironmentFile": "-/etc/agentmbx/relay.env", "Service.LimitNOFILE": "65536",
	"Service.ProtectSystem": "strict", "Service.ProtectProc": "invisible",
	"Service.CapabilityBoundingSet": "CAP_NET_BIND_SERVICE", "Service.AmbientCapabilities": "CAP_NET_BIND_SERVICE",
	"Service.RestrictAddressFamilies": "AF_INET AF_INET6 AF_UNIX", "Service.SystemCallArchitectures": "native",
	"Service.SystemCallFilter": "@system-service\n~@privileged", "Service.SystemCallErrorNumber": "EPERM",
	"Service.ExecReload": "/usr/local/bin/agentmbx relay config reload --store-dir ${MBX_RELAY_DIR}",
	"Install.WantedBy":   "multi-user.target",
}

// unitYes lists the protections that must be set to "yes".
var unitYes = []string{"LockPersonality", "MemoryDenyWriteExecute", "NoNewPrivileges", "PrivateDevices", "PrivateTmp", "ProtectClock",
	"ProtectControlGroups", "ProtectHome", "ProtectHostname", "ProtectKernelLogs", "ProtectKernelModules", "ProtectKernelTunables", "RemoveIPC",
	"RestrictNamespaces", "RestrictRealtime", "RestrictSUIDSGID"}

// unit parses the unit file into a map keyed by "Section.Key". The values of a repeated key
// are joined with newlines.
func unit(t *testing.T) map[string]string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root, unitFile))
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string]string)
	section := ""
	for i, line := range strings.Split(string(b), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		if strings.HasPrefix(line, "[") {
			section = strings.Trim(line, "[]")
			if unitKeys[section] == nil || line != "["+section+"]" {
				t.Errorf("%s:%d: %q is no section", unitFile, i+1, line)
			}
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		if !ok || strings.TrimSpace(key) != key || strings.TrimSpace(value) != value || strings.HasSuffix(value, `\`) {
			t.Errorf("%s:%d: got %q; want KEY=VALUE", unitFile, i+1, line)
		}
		if !slices.Contains(unitKeys[section], key) {
			t.Errorf("%s:%d: %q is no setting of [%s] that this test knows", unitFile, i+1, key, section)
		}
		name := section + "." + key
		if old, twice := values[name]; twice {
			if key != "SystemCallFilter" && key != "Environment" {
				t.Errorf("%s:%d: %s stands twice", unitFile, i+1, key)
			}
			value = old + "\n" + value
		}
		values[name] = value
	}
	return values
}

func TestSystemdUnit(t *testing.T) {
	t.Parallel()
	got, wants := unit(t), maps.Clone(requiredUnitSettings)
	for _, key := range unitYes {
		wants["Service."+key] = "yes"
	}
	for name, want := range wants {
		if value, ok := got[name]; !ok || value != want {
			t.Errorf("%s: got %q (there: %v); want %q", name, value, ok, want)
		}
	}
	// The relay waits up to 5 s for requests and 5 s more for the admin API. An earlier kill
	// is safe, but is not a clean stop.
	if stop, err := time.ParseDuration(got["Service.TimeoutStopSec"]); err != nil || stop < 20*time.Second {
		t.Errorf("TimeoutStopSec: got %v, %v; want 20s or more", stop, err)
	}
	if pause, err := time.ParseDuration(got["Service.RestartSec"]); err != nil || pause < time.Second {
		t.Errorf("RestartSec: got %v, %v; want a second or more", pause, err)
	}
}

// TestSystemdTakesTheUnit checks the unit with systemd-analyze, if that is installed.
//
//test:slow
func TestSystemdTakesTheUnit(t *testing.T) {
	t.Parallel()
	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		if os.Getenv("MBX_TEST_SYSTEMD") == "required" {
			t.Fatal(err)
		}
		t.Skip("systemd-analyze is not here")
	}
	// systemd-analyze requires the program to exist, but not the user.
	dir := t.TempDir()
	b, err := os.ReadFile(filepath.Join(root, unitFile))
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "agentmbx")
	if err := os.WriteFile(program, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, filepath.Base(unitFile))
	text := strings.ReplaceAll(string(b), "/usr/local/bin/agentmbx", program)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(analyze, "verify", "--man=no", path).CombinedOutput()
	if err != nil || strings.Contains(string(out), filepath.Base(unitFile)) { // an unknown key is only a warning
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
	out, err = exec.Command(analyze, "security", "--offline=true", "--threshold=20", path).CombinedOutput()
	if err != nil && regexp.MustCompile(`(?i)unknown|unrecognized|invalid option`).Match(out) {
		t.Skipf("systemd-analyze security cannot read a file here: %s", out)
	}
	if err != nil {
		t.Errorf("systemd-analyze security: got an exposure over 2.0 (%v)\n%s", err, out)
	}
}

// The service files of the host's daemon must parse, and start it from where the manual installs it.
func TestHostServiceFiles(t *testing.T) {
	t.Parallel()
	var plist struct {
		Keys      []string `xml:"dict>key"`
		Arguments []string `xml:"dict>array>string"`
	}
	b, err := os.ReadFile(filepath.Join(root, "docs/install/agentmbx.plist"))
	if err == nil {
		err = xml.Unmarshal(b, &plist)
	}
	if want := []string{"Label", "ProgramArguments", "RunAtLoad", "KeepAlive"}; err != nil || !slices.Equal(plist.Keys, want) {
		t.Fatalf("the launchd file: got %v, %v; want the keys %v", plist.Keys, err, want)
	}
	home := t.TempDir()
	if err := os.MkdirAll(filepath.Join(home, "Library/Logs"), 0o700); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(plist.Arguments[0], plist.Arguments[1], strings.Replace(plist.Arguments[2], "/usr/local/bin/agentmbx", "echo", 1))
	cmd.Env = []string{"HOME=" + home, "PATH=/bin:/usr/bin"}
	err = cmd.Run()
	if log, _ := os.ReadFile(filepath.Join(home, "Library/Logs/agentmbx.log")); err != nil || string(log) != "daemon\n" {
		t.Errorf("the launchd command: got the log %q, %v; want daemon", log, err)
	}

	requireProgram(t, "systemd-analyze")
	for unit, own := range map[string][]string{"agentmbx.service": {"Type=notify"}, "agentmbx-work@.service": {"KillMode=mixed", "RestartPreventExitStatus=3 4", "WorkingDirectory=%h/agents/%i"}} {
		if b, err = os.ReadFile(filepath.Join(root, "docs/install", unit)); err != nil {
			t.Fatal(err)
		}
		for _, line := range append(own, "Restart=on-failure", "StartLimitIntervalSec=0") {
			if !strings.Contains(string(b), "\n"+line+"\n") {
				t.Errorf("%s lacks %s", unit, line)
			}
		}
		path := filepath.Join(home, unit)
		if err := os.WriteFile(path, []byte(strings.Replace(string(b), "ExecStart=/usr/local/bin/agentmbx ", "ExecStart=/bin/sh ", 1)), 0o644); err != nil {
			t.Fatal(err)
		}
		instance := strings.Replace(path, "@.", "@reviewer.", 1)
		if out, err := exec.Command("systemd-analyze", "verify", "--man=no", instance).CombinedOutput(); err != nil || strings.Contains(string(out), home) {
			t.Errorf("systemd-analyze verify %s: %v\n%s", unit, err, out)
		}
	}
}
