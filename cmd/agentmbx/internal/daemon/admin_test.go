package daemon

//test:package race core

import (
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

func TestAdminAddressClashes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		bind  string
		port  int
		admin string
		want  bool
	}{
		{"127.0.0.1", 7374, "127.0.0.1:7374", true},
		{"127.0.0.1", 7374, "127.0.0.1:7375", false},
		{"127.0.0.1", 7374, "127.0.0.2:7374", false},
		{"127.0.0.1", 7374, "[::1]:7374", false},
		{"127.0.0.1", 0, "127.0.0.1:0", false},
		{"0.0.0.0", 7374, "127.0.0.1:7374", true},
		{"0.0.0.0", 7374, "[::1]:7374", false},
		{"0.0.0.0", 7374, "[::]:7374", true},
		{"::", 7374, "[::1]:7374", true},
		{"::", 7374, "127.0.0.1:7374", true},
		{"::1", 7374, "[::]:7374", true},
		{"::1", 7374, "0.0.0.0:7374", false},
		{"::ffff:127.0.0.1", 7374, "127.0.0.1:7374", true},
		{"no.such.host.invalid", 7374, "127.0.0.1:7374", false},
	} {
		s := config.Settings{Bind: tt.bind, Port: tt.port, Admin: config.AdminSettings{Listen: tt.admin}}
		if got := adminAddressClashes(s); got != tt.want {
			t.Errorf("the relay on %s and port %d, the admin API on %s: got %v; want %v", tt.bind, tt.port, tt.admin, got, tt.want)
		}
	}
}
