package config

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// Railway changes some defaults, but explicit settings override them.
func TestSettingsPlatformDefaults(t *testing.T) {
	on := func(more ...string) map[string]string {
		env := map[string]string{
			"RAILWAY_ENVIRONMENT_NAME": "production", "RAILWAY_VOLUME_MOUNT_PATH": "$STORE/vol/", "RAILWAY_PUBLIC_DOMAIN": "relay.up.railway.app", "MBX_RELAY_DIR": "",
		}
		for _, v := range more {
			name, value, _ := strings.Cut(v, "=")
			env[name] = value
		}
		return env
	}
	const all = ":: real-ip json https://relay.up.railway.app $STORE/vol $STORE/vol/backups false"
	tests := []struct {
		settingsCase
		want string
	}{
		{settingsCase{name: "elsewhere", env: map[string]string{"PORT": "1"}}, "127.0.0.1  text  $STORE $STORE/backups false"},
		{settingsCase{name: "defaults", env: on()}, all},
		{settingsCase{name: "an empty variable is unset", env: on("MBX_RELAY_BIND=", "MBX_LOG_FORMAT=")}, all},
		{settingsCase{name: "no domain", env: on("RAILWAY_PUBLIC_DOMAIN=")}, strings.Replace(all, "https://relay.up.railway.app", "", 1)},
		{settingsCase{name: "invalid domain", env: on("RAILWAY_PUBLIC_DOMAIN=a b")}, strings.Replace(all, "https://relay.up.railway.app", "", 1)},
		{settingsCase{name: "variables first", env: on("MBX_RELAY_BIND=0.0.0.0", "MBX_RELAY_TRUST_PROXY=cloudflare", "MBX_LOG_FORMAT=text", "MBX_RELAY_PUBLIC_URL=https://relay.example", "MBX_RELAY_DIR=$STORE/vol/s")},
			"0.0.0.0 cloudflare text https://relay.example $STORE/vol/s $STORE/vol/s/backups false"},
		{settingsCase{name: "proxy trust turned off", env: on("MBX_RELAY_TRUST_PROXY=0")}, strings.Replace(all, "real-ip", "", 1)},
		{settingsCase{name: "flags first", env: on("MBX_RELAY_BIND=0.0.0.0"), args: []string{"--bind", "127.0.0.1", "--trust-proxy", "--store-dir", "$STORE/f"}},
			"127.0.0.1 xff json https://relay.up.railway.app $STORE/f $STORE/f/backups false"},
		{settingsCase{name: "the file overrides them", env: on(), args: []string{"--config", "$HOME/my.yaml"}, config: "bind: 127.0.0.1\ntrust_proxy: cloudflare\nlog_format: text\npublic_url: https://file.example\nstore_dir: $HOME/x\ninit: true"},
			"127.0.0.1 cloudflare text https://file.example $HOME/x $HOME/x/backups true"},
		{settingsCase{name: "init", env: on("MBX_RELAY_INIT=1")}, strings.Replace(all, "false", "true", 1)},
		{settingsCase{name: "init in a word", env: on("MBX_RELAY_INIT=true")}, strings.Replace(all, "false", "true", 1)},
		{settingsCase{name: "init off", env: on("MBX_RELAY_INIT=0")}, all},
		{settingsCase{name: "init by flag", env: on("MBX_RELAY_INIT=0"), args: []string{"--init"}}, strings.Replace(all, "false", "true", 1)},
		{settingsCase{name: "init off by flag", env: on("MBX_RELAY_INIT=1"), args: []string{"--init=false"}}, all},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			clitest.NoPlatform(t)
			s, expand, err := tt.read(t)
			isInit := "false"
			if s.Platform.Init {
				isInit = "true"
			}
			got := strings.Join([]string{s.Bind, s.TrustProxy, s.LogFormat, s.PublicURL, s.StoreDir, s.BackupDir, isInit}, " ")
			if want := expand(tt.want); err != nil || got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}

func TestSettingsInitRefused(t *testing.T) {
	for _, tt := range []settingsCase{
		{name: "MBX_RELAY_INIT is", env: map[string]string{"MBX_RELAY_INIT": "maybe"}},
		{name: "MBX_RELAY_INIT is", env: map[string]string{"MBX_RELAY_INIT": "2"}},
		{name: "--init is", args: []string{"--init=new"}},
		{name: "is invalid: expected true or false", file: "init: yes please"},
		{name: "init in ", file: "init: 2"},
	} {
		_, _, err := tt.read(t)
		if cmdutil.ExitCode(err) != cmdutil.CodeUsage || !strings.Contains(err.Error(), tt.name) {
			t.Errorf("%v %v %q: got %v; want a usage error that says %q", tt.env, tt.args, tt.file, err, tt.name)
		}
	}
}
