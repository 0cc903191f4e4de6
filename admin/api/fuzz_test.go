package api

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func FuzzParseVersion(f *testing.F) {
	for _, text := range []string{"", "0.10.0", "0.12.0-dev", "1.2", "v1.2.3", "99999999999999999999.0.0"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if v := parseVersion(text); v != nil {
			testkit.EqualSlices(t, "with a suffix", parseVersion(fmt.Sprintf("%d.%d.%d-%s", v[0], v[1], v[2], text)), v)
		}
	})
}
