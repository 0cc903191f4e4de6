package holdlog

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	sender, target     = wire.PublicKey{1}, wire.PublicKey{2}
	rotated, otherHost = wire.PublicKey{3}, wire.PublicKey{4} // rotated is target's new key
)

func currentKey(key wire.PublicKey) (wire.PublicKey, error) {
	if key == target {
		return rotated, nil
	}
	return key, nil
}

func entry(op, actor string, to wire.PublicKey) Entry {
	return Entry{Op: op, Actor: actor, Groups: []Group{{Target: to, Sender: sender, Items: []Item{{ID: "m1"}}}}}
}

func TestReplay(t *testing.T) {
	for _, c := range []struct {
		name    string
		entries []Entry
		want    []string
	}{
		{"no entries", nil, nil},
		{"held, then discarded", []Entry{entry(Hold, "a", target), entry(Discard, "b", target)}, []string{"discard b"}},
		{"discarded, then held", []Entry{entry(Discard, "a", target), entry(Hold, "b", target)}, []string{"discard a"}},
		{"discarded twice", []Entry{entry(Discard, "a", target), entry(Discard, "b", target)}, []string{"discard b"}},
		{"released, then held", []Entry{entry(Discard, "a", target), entry(Release, "b", target), entry(Hold, "c", target)}, []string{"hold c"}},
		{"released after a rotation", []Entry{entry(Discard, "a", target), entry(Release, "b", rotated)}, []string{"release b"}},
		{"copies for two hosts", []Entry{entry(Discard, "a", target), entry(Release, "b", otherHost)}, []string{"discard a", "release b"}},
	} {
		actions, err := Replay(c.entries, currentKey)
		var got []string
		for _, a := range actions {
			got = append(got, a.Op+" "+a.Actor)
		}
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

func TestReplayReturnsALookupError(t *testing.T) {
	want := errors.New("unreadable")
	_, err := Replay([]Entry{entry(Hold, "a", target)}, func(key wire.PublicKey) (wire.PublicKey, error) { return key, want })
	if !errors.Is(err, want) {
		t.Errorf("got %v; want %v", err, want)
	}
}

func TestValidate(t *testing.T) {
	groups := fmt.Sprintf(`"groups":[{"target":%q,"sender":%q,"items":[{"id":"m1"}]}]`, target, sender)
	for receipt, valid := range map[string]bool{
		`{"v":1,"type":"relay-discard","items":1,` + groups + `}`:                     true,
		`{"v":2,"type":"relay-discard","items":1,` + groups + `}`:                     false,
		`{"v":1,"type":"relay-hold","items":1,` + groups + `}`:                        false,
		`{"v":1,"type":"relay-discard","items":2,` + groups + `}`:                     false,
		`{"v":1,"type":"relay-discard","items":1,"groups":[{"items":[{"id":"m1"}]}]}`: false,
	} {
		e, err := Parse(store.Op{Op: Discard, Receipt: []byte(receipt)})
		if err != nil {
			t.Fatalf("parse %s: %v", receipt, err)
		}
		if err := e.Validate(); (err == nil) != valid {
			t.Errorf("%s: got %v; want valid: %t", receipt, err, valid)
		}
	}
}
