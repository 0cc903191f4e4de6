package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func FuzzAcceptsGzip(f *testing.F) {
	for _, value := range []string{"", "gzip", "br, GZIP;q=0.5", "*;q=0", "gzip;q=NaN", "x-gzip"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		accepts := func(values ...string) bool { return acceptsGzip(http.Header{"Accept-Encoding": values}) }
		if !strings.Contains(strings.ToLower(value), "gzip") {
			testkit.Equal(t, "without gzip or *", accepts(strings.ReplaceAll(value, "*", "x")), false)
			testkit.Equal(t, "before gzip", accepts(value, "gzip"), true)
		}
		testkit.Equal(t, "after a refusal", accepts("gzip;q=0", value), false)
	})
}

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
