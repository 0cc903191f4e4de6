package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host command with invalid arguments or input prints one line to stderr, nothing to
// stdout, and changes nothing.
func TestHostUsage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	home := filepath.Join(dir, "home")
	run := func(in string, args ...string) (code int, stdout, stderr string) {
		var out, errw bytes.Buffer
		code = runMain(args, strings.NewReader(in), &out, &errw)
		return code, out.String(), errw.String()
	}
	if code, _, errw := run("", "init", "--name", "alpha", "--home", home); code != 0 {
		t.Fatal(errw)
	}
	config := readFile(t, filepath.Join(home, "config.json"))
	big := filepath.Join(dir, "big")
	if err := os.WriteFile(big, bytes.Repeat([]byte("x"), wire.MaxPlainBody+1), 0o600); err != nil {
		t.Fatal(err)
	}
	const id, token = "01JAZ0Q8B3N4T5V6W7X8Y9Z0AB", "0000-0000-0000"
	for _, tt := range []struct {
		args string // separated by |
		want string // substring of the error
		in   string
		code int
	}{
		{args: "init|--name|no blanks", want: `--name is "no blanks": use 1 to 63 letters`},
		{args: "init|--name|", want: "--name is empty"},
		{args: "inbox|--home|", want: "--home is empty: expected a folder"},

		{args: "send|--subject|x", want: "a recipient is missing: see agentmbx send -h"},
		{args: "send|owner|--body|x", want: `--subject is required: see agentmbx send -h`},
		{args: "send|owner|--subject|x|--body|y|--body-file|z", want: "--body cannot be combined with --body-file"},
		{args: "send|owner|--subject|x|--body|y|--kind|letter", want: `--kind is "letter": expected one of message, request, reply, status, decision, alert, task`},
		{args: "send|owner|--subject|x|--body|y|--from|Not A Name", want: "invalid name"},
		{args: "send|owner|--subject|two\nlines|--body|y", want: "or has a control character: put the rest in the body"},
		{args: "send|owner|--subject|" + strings.Repeat("x", 201) + "|--body|y", want: "--subject is over 200 characters"},
		{args: "send|owner|--subject|\xff|--body|y", want: "UTF-8"},
		{args: "send|a b|--subject|x|--body|y", want: `"a b" is not a recipient: use name@host, a name, role:NAME or *`},
		{args: "send|owner@|--subject|x|--body|y", want: "use name@host"},
		{args: "send|role:|--subject|x|--body|y", want: "is not a recipient"},
		{args: "send|owner|--subject|x|--body-file|" + big, want: "the body is over 262144 bytes"},
		{args: "send|owner|--subject|x", in: strings.Repeat("x", wire.MaxPlainBody+1), want: "the body is over 262144 bytes"},
		{args: "send|owner|--subject|x", in: "\xff", want: "UTF-8"},
		{args: "send|owner|--subject|x|--body-file|" + filepath.Join(dir, "none"), want: "--body-file: ", code: 4},
		{args: "send|owner|--subject|x|--body-file|" + dir, want: "is a directory", code: 1},
		{args: "send|owner@beta|--subject|x|--body|y", want: "beta: not paired", code: 4},

		{args: "inbox|one|two", want: `unexpected argument "two"`},
		{args: "inbox|ghost", want: "ghost: no such mailbox: check the name, or run agentmbx mailbox add ghost", code: 4},
		{args: "inbox|ghost|--json", want: "ghost: no such mailbox", code: 4},
		{args: "inbox|Not A Name", want: "invalid name"},
		{args: "inbox|--limit|0", want: "--limit is 0: must be from 1 to 1000"},
		{args: "sent|--limit|1001", want: "--limit is 1001: must be from 1 to 1000"},
		{args: "read", want: "the ID of a message is missing"},
		{args: "read|" + id, want: "no message " + id + " here", code: 4},
		{args: "read|a\x1b[2J", want: "no message a?[2J here", code: 4},
		{args: "ack", want: "the ID of a message is missing"},
		{args: "ack|" + id + "|--mailbox|owner", want: "no such message", code: 4},
		{args: "ack|" + id + "|--mailbox|owner|--note|" + strings.Repeat("x", 501), want: "at most 500 characters"},
		{args: "sent|" + id, want: "no such message was sent from here", code: 4},
		{args: "mailbox|add", want: "the name of a mailbox is missing"},
		{args: "mailbox|add|Bad", want: `"Bad": invalid name`},
		{args: "mailbox|add|good|--role|a b", want: `role "a b"`},
		{args: "mailbox|ad", want: "did you mean add?"},

		{args: "pair|--ttl|2h", want: "a pairing token's lifetime must be between 1s and 1h"},
		{args: "pair|--ttl|soon", want: "--ttl"},
		{args: "join", want: "the address of the other host is missing"},
		{args: "join|", want: "the link or address is empty"},
		{args: "join|not an address|" + token, want: `ADDR is "not an address": not an address: use HOST or HOST:PORT`},
		{args: "join|127.0.0.1:1|" + token + "|--addr|a:b:c", want: `--addr is "a:b:c"`},
		{args: "join|https://relay.example.org", want: "a URL is not a link"},
		{args: "join|127.0.0.1:1|nonsense", want: "not a pairing token: expected XXXX-XXXX-XXXX"},
		{args: "join|127.0.0.1:1", want: "no token: give it on standard input, or after the address"},
		{args: "join|127.0.0.1:1|-", in: "nonsense\n", want: "not a pairing token"},
		{args: "join|127.0.0.1:1|" + token, want: "agentmbx: cannot reach 127.0.0.1:1: connect: connection refused: check the address, and that the daemon is running there", code: 1},
		{args: "peers|remove", want: "the name of a host is missing"},
		{args: "peers|remov|x", want: `unknown command "remov" for "agentmbx peers": see agentmbx peers -h`}, // remove is permanent
		{args: "peers|remove|beta", want: "beta: not paired", code: 4},

		{args: "daemon|--lan-port|65536", want: `--lan-port is "65536": expected 0 to 65535`},
		{args: "daemon|--lan-bind|127.0.0.1:80", want: `--lan-bind is "127.0.0.1:80"`},
		{args: "daemon|--once|--lan-port|1", want: "--once cannot be combined with --lan-port"},
		{args: "daemon|--no-lan|--lan-bind|::1", want: "--no-lan cannot be combined with --lan-bind"},
		{args: "daemon|--json", want: "--json requires --once"},

		{args: "prune", want: `--older-than is required: see agentmbx prune -h`},
		{args: "prune|--older-than|soon", want: `--older-than is "soon": expected a duration such as 90min, 12h or 14d`},
		{args: "prune|--older-than|-1h", want: "--older-than"},

		{args: "relay|set", want: "missing the relay's URL: run agentmbx relay set URL --home " + home + ", or sign in first with agentmbx login"},
		{args: "relay|set|https://a.example|https://b.example", want: "unexpected argument"},
		{args: "login", want: `--base-url is required: see agentmbx login -h`},
		{args: "login|--base-url|accounts.example", want: "--base-url is not a valid issuer URL: use https://HOST"},
		{args: "login|--base-url|http://accounts.example", want: "http:// is allowed only on loopback"},
		{args: "login|--base-url|https://me:hunter2@accounts.example", want: "--base-url is not a valid issuer URL"},
		{args: "login|--base-url|http://127.0.0.1:1", want: "sign in: cannot reach the issuer", code: 1},
		{args: "logout", want: "this host is not signed in: run agentmbx login --base-url URL", code: 4},
		{args: "relay|set|relay.example", want: "not a relay URL: use https://HOST or http://HOST, with :PORT if needed"},
		{args: "relay|set|https://me:hunter2@relay.example", want: "not a relay URL: it must not contain a user name or password"},
		{args: "relay|set|https://relay.example/../mail", want: "not a relay URL: its path must be a prefix"},
		{args: "relay|set|https://relay.example|--key|", want: "--key is empty"},
		{args: "relay|set|https://relay.example|--key|0123", want: "not a relay key"},
		{args: "relay|quarantine|--limit|0", want: "--limit is 0"},
		{args: "relay|quarantine|show", want: "the number of an item is missing"},
		{args: "relay|quarantine|show|one", want: `"one" is not the number of an item in quarantine: see agentmbx relay quarantine`},
		{args: "relay|quarantine|show|1", want: "1: not in quarantine: see agentmbx relay quarantine", code: 4},
		{args: "relay|quarantine|show|1|--raw|--json", want: "--raw cannot be combined with --json"},
		{args: "relay|quarantine|retry|0", want: `"0" is not the number`},
		{args: "relay|quarantine|retry|1", want: "1: not in quarantine", code: 4},
		{args: "relay|quarantine|discard|1|x", want: `"x" is not the number`},
		{args: "relay|quarantine|discard|1", want: "1: not in quarantine", code: 4},
	} {
		t.Run(tt.args[:min(len(tt.args), 60)], func(t *testing.T) {
			args := strings.Split(tt.args, "|")
			switch {
			case args[0] == "init":
				args = append(args, "--home", filepath.Join(dir, "new"))
			case !slices.Contains(args, "--home"):
				args = append(args, "--home", home)
			}
			code, out, errw := run(tt.in, args...)
			want := tt.code
			if want == 0 {
				want = cmdutil.CodeUsage
			}
			prefix, suffix := "agentmbx: ", "\n"
			if slices.Contains(args, "--json") {
				prefix, suffix = `{"error":"`, fmt.Sprintf("\",\"code\":%d}\n", want)
			}
			isOneError := strings.Count(errw, "\n") == 1 && strings.HasPrefix(errw, prefix) && strings.HasSuffix(errw, suffix)
			if code != want || out != "" || !strings.Contains(errw, tt.want) || !isOneError {
				t.Errorf("got code %d, stdout %q, stderr %q; want %d and one line with %q", code, out, errw, want, tt.want)
			}
			if strings.Contains(errw, "hunter2") {
				t.Errorf("got %q; want no password in it", errw)
			}
		})
	}
	if _, err := os.Stat(filepath.Join(dir, "new")); !os.IsNotExist(err) {
		t.Errorf("init made a home: %v", err)
	}
	if got := readFile(t, filepath.Join(home, "config.json")); got != config {
		t.Errorf("config.json: got %s; want it as before, %s", got, config)
	}
	for _, args := range [][]string{{"inbox", "--all"}, {"sent"}} {
		if code, out, errw := run("", append(args, "--json", "--home", home)...); code != 0 || !strings.Contains(out, `"messages": []`) {
			t.Errorf("%v: got code %d, %q, %q; want nothing there", args, code, out, errw)
		}
	}
}

// The error for an invalid or misspelt variable names that variable.
func TestHostVariables(t *testing.T) {
	home := filepath.Join(t.TempDir(), "home")
	for name, tt := range map[string]struct{ value, want string }{
		"MBX_LOG_FORMAT": {"xml", `MBX_LOG_FORMAT is "xml": expected text or json`},
		"MBX_RELAY_URL":  {"relay.example", "MBX_RELAY_URL is not a relay URL: use https://HOST"},
		"MBX_RELAY_ULR":  {"https://relay.example", `"MBX_RELAY_ULR" is not a known setting`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, tt.value)
			var out, errw bytes.Buffer
			code := runMain([]string{"daemon", "--once", "--home", home}, strings.NewReader(""), &out, &errw)
			if code != cmdutil.CodeUsage || out.Len() > 0 || !strings.HasPrefix(errw.String(), "agentmbx: "+tt.want) {
				t.Errorf("got code %d, %q, %q; want 2 and %q", code, out.String(), errw.String(), tt.want)
			}
		})
	}
}
