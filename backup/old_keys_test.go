package backup

import (
	"bytes"
	"errors"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestAgeKeysFindAnOldRecipient(t *testing.T) {
	t.Parallel()
	keys := map[rune]*age.X25519Identity{}
	for _, name := range "abc" {
		keys[name] = testkit.AgeIdentity()
	}
	recipients := func(names string) (list []age.Recipient) {
		for _, name := range names {
			list = append(list, keys[name].Recipient())
		}
		return list
	}
	for _, c := range []struct {
		name, backup, current, identities string
		old, unknown                      bool // unknown applies to a manifest from before 0.13.0
	}{
		{"the same key", "a", "a", "a", false, false},
		{"an added recipient", "a", "ab", "ab", false, false},
		{"both identities", "a", "b", "ba", true, false},
		{"only the new identity", "a", "b", "b", true, false},
		{"only the old identity", "a", "b", "a", true, false},
		{"a removed recipient", "ab", "b", "b", true, false},
		{"no identity", "a", "b", "", true, true},
		{"a current recipient without its identity", "ab", "ab", "a", false, true},
	} {
		var file bytes.Buffer
		testkit.NoError(t, testkit.Must(age.Encrypt(&file, recipients(c.backup)...)).Close())
		var ids []age.Identity
		for _, name := range c.identities {
			ids = append(ids, keys[name])
		}
		k, read := NewAgeKeys(recipients(c.current), ids), func() ([]byte, error) { return file.Bytes(), nil }
		if old, err := k.IsOld(Manifest{RecipientIDs: recipientIDs(recipients(c.backup))}, nil); old != c.old || err != nil {
			t.Errorf("%s: got %v, %v; want %v", c.name, old, err, c.old)
		}
		if old, err := k.IsOld(Manifest{}, read); old != (c.old && !c.unknown) || errors.Is(err, ErrUnknownRecipient) != c.unknown {
			t.Errorf("%s, by its header: got %v, %v", c.name, old, err)
		}
	}
}
