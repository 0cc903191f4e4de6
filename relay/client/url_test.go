package client_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/client"
)

func TestParseURL(t *testing.T) {
	for _, tc := range []struct{ in, want, err string }{
		{"https://relay.example.com", "https://relay.example.com", ""},
		{"https://relay.example.com/", "https://relay.example.com", ""},
		{"HTTP://127.0.0.1:7374/", "http://127.0.0.1:7374", ""},
		{"http://[::1]:7374", "http://[::1]:7374", ""},
		{"http://[fe80::1%25en0]:80/", "http://[fe80::1%25en0]:80", ""},
		{"http://[fe80::1%25Ethernet%202]", "http://[fe80::1%25Ethernet%202]", ""},
		{"http://my_relay:1", "http://my_relay:1", ""},
		{"", "", "use https"},
		{"relay.example.com", "", "use https"},
		{"relay.example.com:7374", "", "use https"},
		{"//relay.example.com", "", "use https"},
		{"ftp://relay.example.com", "", "use https"},
		{"http:relay.example.com", "", "use https"},
		{"http:///v2", "", "use https"},
		{"http://:7374", "", "use https"},
		{"http://relay:", "", "use https"},
		{"http://relay:0", "", "use https"},
		{"http://relay:65536", "", "use https"},
		{"http://relay:x", "", "use https"},
		{"http://re lay", "", "use https"},
		{"http://re\"lay", "", "use https"},
		{"http://r\u00e9lay", "", "use https"},
		{"http://[::%25\xf6]", "", "use https"},
		{"http://[fe80::1%25\u00e9th0]", "", "use https"},
		{"http://[::1", "", "use https"},
		{" http://relay", "", "use https"},
		{"http://relay\n", "", "use https"},
		{"http://" + strings.Repeat("a", 254), "", "use https"},
		{"https://me:hunter2@relay", "", "user name"},
		{"https://me@relay/x?y#z", "", "user name"},
		{"https://@relay", "", "user name"},
		{"https://relay?hunter2=1", "", "query"},
		{"https://relay/?", "", "query"},
		{"https://relay/#hunter2", "", "query"},
		{"https://relay#", "", "query"},
		{"https://relay/mbx", "https://relay/mbx", ""},
		{"https://relay:8443/Team/mbx-1/", "https://relay:8443/Team/mbx-1", ""},
		{"https://relay/~me/a%20b", "https://relay/~me/a%20b", ""},
		{"https://relay/hunter2/..", "", "path"},
		{"https://relay/./a", "", "path"},
		{"https://relay/%2e%2e/a", "", "path"},
		{"https://relay/a//b", "", "path"},
		{"https://relay/a%2Fb", "", "path"},
		{"https://relay/a b", "", "path"},
		{"https://relay/\u00e9", "", "path"},
		{"https://relay//", "", "path"},
		{"https://relay/%2f", "", "path"},
	} {
		got, err := client.ParseURL(tc.in)
		_, errNew := client.New(tc.in, client.Options{})
		switch {
		case tc.err == "":
			if err != nil || errNew != nil || got != tc.want {
				t.Errorf("%q: got %q, %v, %v; want %q", tc.in, got, err, errNew, tc.want)
			}
		case err == nil || errNew == nil || got != "" || !strings.Contains(err.Error(), tc.err):
			t.Errorf("%q: got %q, %v, %v; want an error with %q", tc.in, got, err, errNew, tc.err)
		case strings.Contains(err.Error(), "hunter2"):
			t.Errorf("%q: the error repeats it: %v", tc.in, err)
		}
	}
}

// A host stores the result of ParseURL and parses it at every start. This
// inserts every byte, raw and escaped, at every position.
func TestParseURLAcceptsItsOwnResult(t *testing.T) {
	for _, base := range []string{"http://[fe80::1%25en0]:80/a/b/", "https://relay.example/a"} {
		for i := range len(base) + 1 {
			for b := range 256 {
				for _, insert := range []string{string([]byte{byte(b)}), fmt.Sprintf("%%%02x", b)} {
					in := base[:i] + insert + base[i:]
					first, err := client.ParseURL(in)
					if err != nil {
						continue
					}
					if got, err := client.ParseURL(first); got != first {
						t.Errorf("%q parsed twice: got %q, %v; want %q", in, got, err, first)
					}
				}
			}
		}
	}
}

func TestSameURL(t *testing.T) {
	t.Parallel()
	groups := [][]string{
		{"http://relay.example", "HTTP://Relay.Example", "http://relay.example:80", "http://relay.example.:080/"},
		{"https://relay.example", "https://RELAY.example.:443"},
		{"https://relay.example:80"},
		{"http://relay.example:8"},
		{"https://relay.example/mbx", "https://relay.example/%6dbx/", "https://relay.example/%6Dbx"},
		{"https://relay.example/MBX"},
		{"http://127.0.0.1:7374", "http://127.0.0.1:07374", "http://[::ffff:127.0.0.1]:7374"},
		{"http://[2001:db8::a]", "http://[2001:DB8:0:0:0:0:0:000A]:80"},
	}
	for i, group := range groups {
		for j, other := range groups {
			for _, url := range other {
				if got := client.SameURL(group[0], url); got != (i == j) {
					t.Errorf("%s and %s: got %t; want %t", group[0], url, got, i == j)
				}
			}
		}
	}
}
