package railwaysetup

import (
	"net/url"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A domain goes into URLs and shell commands, so it must need no quoting and not resemble a flag.
func FuzzParseDomain(f *testing.F) {
	for _, text := range []string{"relay-admin.example.com", "HTTPS://Admin.Example.com/", "a.example:7375", "-a.example", "a.example\n", "a@b.example", "10.0.0.1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := ParseDomain(text)
		if err != nil {
			return
		}
		testkit.Equal(t, "other characters", strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789.-"), "")
		testkit.Equal(t, "it begins as a flag does", strings.HasPrefix(name, "-"), false)
		testkit.Equal(t, "the host of its URL", testkit.Must(url.Parse("https://"+name)).Hostname(), name)
		testkit.Equal(t, "parsed again", testkit.Must(ParseDomain(name)), name)
	})
}
