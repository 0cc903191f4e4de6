package service

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func FuzzRecipientOf(f *testing.F) {
	f.Add("01JB8Z5K3M9Q2W7X4T6V0N1R8C", "01JB8Z5K3M9Q2W7X4T6V0N1R8C")
	f.Add("a:b", "a")
	f.Add("a", "a:owner@beta")
	f.Fuzz(func(t *testing.T, msg, traced string) {
		id := wire.Receipt{Msg: msg, Recipient: "owner@beta", Seq: 7}.ID()
		if got := recipientOf(id, traced); (got == "owner@beta") != (msg == traced) || got != "" && msg != traced {
			t.Errorf("recipient of %q for %q: got %q; want one only for its own message", id, traced, got)
		}
		if got := recipientOf(msg, traced); got != "" && !strings.HasPrefix(msg, "receipt:"+traced+":"+got+":") {
			t.Errorf("recipient of %q for %q: got %q; want none", msg, traced, got)
		}
	})
}
