package cmdutil

import (
	"strings"
	"testing"
)

func TestActorName(t *testing.T) {
	for _, tt := range []struct {
		name, user string
		uid        int
		sudo, want string
	}{
		{"without sudo", "root", 0, "", "cli:root"},
		{"sudo", "root", 0, "ann", "cli:root sudo:ann"},
		{"sudo to the service's user", ServiceUser, 999, "ann", "cli:agentmbx-relay sudo:ann"},
		{"a directory user", "root", 0, "zoë.b@corp.example", "cli:root sudo:zoë.b@corp.example"},
		{"root ran sudo", "root", 0, "root", "cli:root"},
		{"another user sets the variable", "bob", 1000, "ann", "cli:bob"},
		{"a token's prefix", "root", 0, "token:owner", "cli:root"},
		{"two words", "root", 0, "ann bob", "cli:root"},
		{"a line break", "root", 0, "ann\n", "cli:root"},
		{"invalid UTF-8", "root", 0, "ann\xff", "cli:root"},
		{"too long", "root", 0, strings.Repeat("a", 200), "cli:root"},
	} {
		if got := actorName(tt.user, tt.uid, tt.sudo); got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}
