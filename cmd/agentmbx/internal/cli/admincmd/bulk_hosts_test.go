package admincmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestParseHosts(t *testing.T) {
	key := wiretest.NewHost("a").Pub().String()
	enrolment := `{"key":"` + key + `","name":"a","items":3}`
	for _, c := range []struct{ name, in, want, problem string }{
		{"lines", "laptop\n1f3a-09bc-77d0-e214\n" + key, "laptop 1f3a-09bc-77d0-e214 " + key, ""},
		{"Windows", "\ufefflaptop\r\n\r\n desk \r\nlaptop\r\n", "laptop desk", ""},
		{"UTF-16", "\xff\xfea\x00\r\x00\n\x00b\x00", "a b", ""},
		{"spreadsheet", "# retired\r\"laptop\",,\r,,\rdesk;", "laptop desk", ""},
		{"page", "\ufeff{\"items\": [" + enrolment + "], \"looked\": 1}\r\n", key, ""},
		{"empty page", `{"items": [], "looked": 0}`, "", ""},
		{"JSON lines", enrolment + "\n\n" + enrolment + "\n", key, ""},
		{"array", `[` + enrolment + `, "desk"]`, key + " desk", ""},
		{"table", "laptop\nHOST  FINGERPRINT  STATE\n", "", "line 2"},
		{"truncated", `{"items": [` + enrolment, "", "malformed JSON"},
		{"late error", "[" + strings.Repeat("\"a\",\n", 5000) + "{\n'key'\n}\n]", "", "line 5002"},
		{"truncated array", `["a"`, "", "malformed JSON"},
		{"long page", `{"items":[` + strings.Repeat(enrolment+",", 20_000) + `"desk"]}`, key + " desk", ""},
		{"other list", `{"items": [{"name": "acme"}]}`, "", `no "key"`},
		{"too many", strings.Repeat("a\n", maxRefs+1), "", "more than"},
	} {
		list, err := parseHosts(strings.NewReader(c.in))
		reported := err != nil && strings.Contains(err.Error(), c.problem)
		if c.problem != "" && !reported {
			t.Errorf("%s: got %v; want an error with %q", c.name, err, c.problem)
		}
		got := strings.Join(list.hosts, " ")
		parsed := err == nil && got == c.want
		if c.problem == "" && !parsed {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

func FuzzParseHosts(f *testing.F) {
	for _, seed := range []string{"a\r\nb", `{"items":[{"key":"a"}],"next":"x"}`, `["a"]`, "\xff\xfea\x00"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		list, err := parseHosts(strings.NewReader(string(in)))
		if err != nil {
			return
		}
		repeated, err := parseHosts(strings.NewReader(strings.Join(list.hosts, "\n")))
		if err != nil || !slices.Equal(repeated.hosts, list.hosts) {
			t.Errorf("got %q, %v; want %q again", repeated.hosts, err, list.hosts)
		}
	})
}

func TestLargeListsAreRefusedEarly(t *testing.T) {
	for _, c := range [][2]string{{"[", "0,"}, {"[", `"a",`}, {`{"items":[`, "{},"}, {`{"a":[`, "0,"}, {"", "["}, {`["`, "a"}, {"", "a"}, {"", "\n"}, {"", "[]"}} {
		text := c[0] + strings.Repeat(c[1], 3<<20)
		hosts, items := strings.NewReader(text), strings.NewReader(text)
		_, hostsErr := readHosts(cmdutil.Streams{In: hosts})
		_, itemsErr := readRefs(items)
		for in, err := range map[*strings.Reader]error{hosts: hostsErr, items: itemsErr} {
			if read := len(text) - in.Len(); cmdutil.ExitCode(err) != cmdutil.CodeUsage || len(err.Error()) > 300 || read > 2*maxEntryInput {
				t.Errorf("%q: got %.400v after %d bytes", c, err, read)
			}
		}
	}
}

func TestLastPageDecidesWhetherAListIsPartial(t *testing.T) {
	const first, last = `{"next":"x","items":[{"key":"a"}]}`, `{"items":[{"key":"b"}],"next":""}`
	for text, want := range map[string]bool{first: true, last: false, first + last: false} {
		if list, err := parseHosts(strings.NewReader(text)); err != nil || list.partial != want {
			t.Errorf("%s: got partial %v, %v; want %v", text, list.partial, err, want)
		}
	}
}
