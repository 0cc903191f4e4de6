package sink

import (
	"net"
	"net/url"
	"strings"
	"testing"
)

// Whatever a server describes, a table passes only if its column has a fitting type, and
// the error quotes none of the response.
func FuzzClickHouseDescription(f *testing.F) {
	for _, seed := range []string{"", "n\tUInt64\t\t\n", "n\tNullable(Int64)\r\n", "n\tArray(UInt64)\n", "n\tUInt64\tALIAS\tsecret\n", "n\tEnum8('secret' = 1)"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, description string) {
		err := table{name: "t", columns: []column{{"n", "UInt64"}}}.checkDescription(description)
		if err == nil && (!strings.Contains(description, "n\t") || !strings.Contains(description, "Int")) {
			t.Errorf("got no error for %q", description)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v; want none of the response", err)
		}
	})
}

func TestClickHouseUnknownHost(t *testing.T) {
	err := withoutAddress(&url.Error{URL: "http://secret", Err: &net.OpError{Op: "dial", Err: &net.DNSError{Name: "secret"}}})
	if strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v; want no host name", err)
	}
}
