package worker

import (
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestReplyQuotesTheEndOfOutputThatItCannotHold(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, want string }{
		"not UTF-8":           {`printf 'private caf\351.txt\n'`, "\nprivate caf\uFFFD.txt\n"},
		"a split character":   {`printf 'private \303'`, "\nprivate \uFFFD\n"},
		"too long":            {`yes é | head -n 200000; echo private end; exit 1`, strings.Repeat("é\n", 1000) + "private end\n"},
		"cut within a letter": {`yes € | head -n 100000 | tr -d '\n'; printf private!`, strings.Repeat("€", 1000) + "private!\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, c.script)
			r.start()
			reply := r.replyTo(r.send(host.Draft{}))
			testkit.Equal(t, "failed", reply.Failed, true)
			testkit.Contains(t, "reply", reply.Body, c.want)
			testkit.Equal(t, "it is short and valid", len(reply.Body) < 2*maxExcerpt && utf8.ValidString(reply.Body), true)
			lines := strings.Split(strings.TrimSpace(reply.Body), "\n")
			testkit.Contains(t, "the file", string(testkit.Must(os.ReadFile(lines[len(lines)-1]))), "private")
			r.awaitLog("task failed", 1)
			testkit.Equal(t, "the excerpt is logged", strings.Contains(r.log.String(), "private"), false)
		})
	}
}
