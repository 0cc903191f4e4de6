package wire_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestPrintingAnInviteHidesTheToken(t *testing.T) {
	invite := wire.NewInvite()
	printed := fmt.Sprintf("%v %+v %#v %s %x", invite, invite, invite, invite, invite)
	if strings.Contains(printed, strings.TrimPrefix(invite.Token(), wire.InvitePrefix)) {
		t.Errorf("printed %s", printed)
	}
}

func FuzzParseInvite(f *testing.F) {
	digits := strings.Repeat("0aF", 16)
	for _, seed := range []string{"", "mbxi_", "mbxi_" + digits, "mbxi_" + digits + "0", "mbxa_" + digits, "mbxi_" + digits[1:] + "g"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, token string) {
		invite, err := wire.ParseInvite(token)
		if err != nil && !errors.Is(err, wire.ErrBadInvite) || err == nil && invite.Token() != strings.ToLower(token) {
			t.Errorf("ParseInvite(%q) = %v", token, err)
		}
	})
}
