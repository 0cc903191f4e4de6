package alert_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
)

func TestChannelSettings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	good := file("good", "https://hooks.example.org/"+marker+"\n")
	long, two, empty := file("long", strings.Repeat("x", 5000)), file("two", "a\nb\n"), file("empty", "\n")
	const hook, smtp = `"type":"webhook","url":"https://hooks.example.org/` + marker + `"`, `"type":"smtp","host":"mail.example.org","from":"relay@example.org","to":["ann@example.org"]`
	const telegram = `"type":"telegram","token":"123:` + marker + `"`
	for _, c := range []struct{ settings, want string }{
		{`{` + hook + `}`, ""},
		{`{"type":"webhook","url_file":"` + good + `"}`, ""},
		{`{"type":"webhook","url":"http://10.0.0.7/x","insecure":true}`, ""},
		{`{"type":"discord","url":"https://discord.com/api/webhooks/1/x?thread_id=2"}`, ""},
		{`{` + telegram + `,"chat_id":-1001234567890}`, ""},
		{`{` + telegram + `,"chat_id":"@ops_room"}`, ""},
		{`{` + smtp + `}`, ""},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","priority":5}`, ""},

		{`{}`, "type must be webhook, slack, discord, telegram, ntfy or smtp"},
		{`{"type":"pager"}`, "type must be webhook, slack, discord, telegram, ntfy or smtp"},
		{`{"type":7}`, "type requires a string; put numbers and booleans in quotes"},
		{`"slack"`, "settings must be key: value pairs with unique keys"},
		{`{` + hook + `,"colour":"red"}`, `unknown key "colour"`},
		{`{` + hook + `,"URL":"x"}`, "settings must be key: value pairs with unique keys"},
		{`{` + hook + `,"insecure":"maybe"}`, "insecure requires true or false"},
		{`{"type":"webhook","url":12345}`, "url requires a string; put numbers and booleans in quotes"},
		{`{"type":"slack"}`, "url must be a URL such as https://HOST/PATH, without a user name or fragment"},
		{`{"type":"slack","url":null}`, "url must be a URL such as https://HOST/PATH, without a user name or fragment"},
		{`{"type":"slack","url":"` + marker + `"}`, "url must be a URL such as https://HOST/PATH, without a user name or fragment"},
		{`{"type":"slack","url":"https://ann:` + marker + `@hooks.example.org/"}`, "url must be a URL such as https://HOST/PATH, without a user name or fragment"},
		{`{"type":"slack","url":"https://hooks.example.org:` + marker + `/"}`, "url must be a URL such as https://HOST/PATH, without a user name or fragment"},
		{`{"type":"slack","url":"http://hooks.example.org/` + marker + `"}`, "url requires https:// (http:// on loopback only)"},
		{`{"type":"slack","url":"http://10.0.0.7/","insecure":true}`, `unknown key "insecure"`},
		{`{` + hook + `,"url_file":"` + good + `"}`, "set url or url_file, not both"},
		{`{"type":"webhook","url_file":"https://hooks.example.org/` + marker + `"}`, "url_file requires a readable one-line file: expected a local path, not a URL"},
		{`{"type":"webhook","url_file":"/` + marker + `"}`, "url_file requires a readable one-line file: no such file or directory"},
		{`{"type":"webhook","url_file":"` + dir + `"}`, "url_file requires a readable one-line file: not a regular file"},
		{`{"type":"webhook","url_file":"` + long + `"}`, "url_file requires a readable one-line file: the file has several lines or exceeds 4 KiB"},
		{`{"type":"webhook","url_file":"` + two + `"}`, "url_file requires a readable one-line file: the file has several lines or exceeds 4 KiB"},
		{`{"type":"webhook","url_file":"` + empty + `"}`, "url_file requires a readable one-line file: the file is empty"},
		{`{` + hook + `,"secret":"` + marker + `"}`, "secret must be whsec_ followed by 24 to 64 random bytes in base64 (openssl rand -base64 32)"},
		{`{` + hook + `,"secret":"whsec_c2hvcnQ="}`, "secret must be whsec_ followed by 24 to 64 random bytes in base64 (openssl rand -base64 32)"},
		{`{"type":"telegram","token":"` + marker + `/../x","chat_id":1}`, "token must be a bot token from @BotFather"},
		{`{` + telegram + `}`, "chat_id must be a numeric chat ID or a channel's @name"},
		{`{` + telegram + `,"chat_id":1.5}`, "chat_id must be a numeric chat ID or a channel's @name"},
		{`{` + telegram + `,"chat_id":{"a":1}}`, "chat_id must be a numeric chat ID or a channel's @name"},
		{`{"type":"ntfy","url":"https://ntfy.sh/"}`, "url must end with the topic, as in https://HOST/TOPIC"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","priority":6}`, "priority must be 1 to 5"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","priority":"high"}`, "priority requires an integer"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","token":"` + marker + `\r\nX: y"}`, "token must be an ntfy access token, which starts with tk_"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","user":"ann","password_file":"` + good + `"}`, ""},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","password":"` + marker + `"}`, "set both user and password, or neither"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","user":"a:b","password":"` + marker + `"}`, "user must not contain a colon"},
		{`{"type":"ntfy","url":"https://ntfy.sh/t","token":"tk_x","user":"ann","password":"` + marker + `"}`, "set token, or user and password, not both"},
		{`{` + strings.Replace(smtp, "mail.", "https://mail.", 1) + `}`, "host must be the mail server's name or address, without a port"},
		{`{` + smtp + `,"port":70000}`, "port must be 1 to 65535"},
		{`{` + smtp + `,"encryption":"none"}`, "encryption must be starttls or tls (none is allowed only on loopback)"},
		{`{` + smtp + `,"encryption":"ssl"}`, "encryption must be starttls or tls (none is allowed only on loopback)"},
		{`{` + smtp + `,"password":"` + marker + `"}`, "set both user and password, or neither"},
		{`{` + smtp[:len(smtp)-1] + `,7]}`, "to requires a string; put numbers and booleans in quotes"},
		{`{` + strings.Replace(smtp, `["ann@example.org"]`, `true`, 1) + `}`, "to requires a list"},
		{`{` + strings.Replace(smtp, `["ann@example.org"]`, `[]`, 1) + `}`, "to must list 1 to 50 addresses such as ann@example.org"},
		{`{` + strings.Replace(smtp, "ann@", `ann\r\nDATA@`, 1) + `}`, `to entry 1 must be one address such as ann@example.org or "Ops, Night" <night@example.org>`},
		{`{` + strings.Replace(smtp, "relay@", "Relay ", 1) + `}`, "from must be one address such as relay@example.org or Relay <relay@example.org>"},
	} {
		all, err := alert.NewChannels([]byte(`{"ops":`+c.settings+`}`), alert.ChannelOptions{})
		want := "channel ops: " + c.want
		if c.want == "" {
			want = "<nil>"
		}
		if got := fmt.Sprint(err); got != want {
			t.Errorf("%s: got %q; want %q", c.settings, got, want)
		}
		for _, ch := range all {
			checkSafeError(t, ch, nil)
		}
	}
}

func TestChannelNames(t *testing.T) {
	t.Parallel()
	const slack = `{"type":"slack","url":"https://hooks.slack.com/services/x"}`
	for _, c := range []struct{ settings, want string }{
		{`{"b":` + slack + `,"a":` + slack + `}`, "[a b] <nil>"},
		{`{}`, "[] <nil>"},
		{`null`, "[] <nil>"},
		{``, "[] <nil>"},
		{`[` + slack + `]`, "[] channels must map unique names to their settings"},
		{`{"a":` + slack + `,"a":` + slack + `}`, "[] channels must map unique names to their settings"},
		{`{"a b":` + slack + `}`, `[] channel "a …": a name must be at most 63 letters, digits, dots, dashes and underscores`},
	} {
		all, err := alert.NewChannels([]byte(c.settings), alert.ChannelOptions{})
		names := []string{}
		for _, ch := range all {
			names = append(names, ch.Name())
		}
		if got := fmt.Sprint(names, err); got != c.want {
			t.Errorf("%s: got %s; want %s", c.settings, got, c.want)
		}
	}
}
