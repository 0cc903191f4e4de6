package api

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/testkit"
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

func FuzzDecompressUnlabelled(f *testing.F) {
	for _, body := range []string{"", "{}", "\x1f", "\x1f\x8b", string(compress([]byte("{}")))} {
		f.Add([]byte(body))
	}
	read := func(body []byte) ([]byte, error) {
		r, err := decompressUnlabelled(bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		return io.ReadAll(r)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		got, err := read(body)
		if !bytes.HasPrefix(body, []byte("\x1f\x8b")) {
			testkit.NoError(t, err)
			testkit.Equal(t, "a plain body", string(got), string(body))
		}
		testkit.Equal(t, "a compressed body", string(testkit.Must(read(compress(body)))), string(body))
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
