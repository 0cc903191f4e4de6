package ssh

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDestinations(t *testing.T) {
	t.Parallel()
	for destination, want := range map[string]string{
		"prod":                      "ssh://prod",
		"root@relay.example":        "ssh://root@relay.example",
		"ann@corp.example@relay_1":  "ssh://ann@corp.example@relay_1",
		"ssh://ops@192.0.2.7:2222/": "ssh://ops@192.0.2.7:2222",
		"root@2001:db8::1":          "ssh://root@[2001:db8::1]",
		"ssh://[::1]:22":            "ssh://[::1]:22",
		"ssh://[::1]":               "ssh://[::1]",
	} {
		s := Server{Destination: destination}
		testkit.Succeeds(t, destination, s.Check())
		testkit.Equal(t, destination, s.Location(), want)
	}
}

func TestDestinationIsNoOptionOrShellText(t *testing.T) {
	t.Parallel()
	for _, destination := range []string{
		"", "-V", "-oProxyCommand=true", "root@-V", "-l@host", "ssh://-V", "ssh://root@[-V]:22", "@host", "root@", "a b", "host\n", "host;true",
		"$(true)", "`true`@host", "host|true", "%h", "fe80::1%$(true)", "host:22", "ssh://host:0", "ssh://host:65536", "ssh://host:-1", "ssh://host:",
		"ssh://root:secret@host", "ssh://host/path", "https://host", "höst",
	} {
		_, err := Server{Destination: destination}.commandLine()
		testkit.ErrorIs(t, destination, err, errDestination)
	}
	for _, dir := range []string{"data", "~/data", "--help", "/a\nb", `/a\'b`, "/a!b"} {
		_, err := Server{Destination: "host", StoreDir: dir}.commandLine()
		testkit.ErrorIs(t, dir, err, errStoreDir)
	}
}
