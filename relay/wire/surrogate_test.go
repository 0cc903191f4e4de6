package wire_test

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestLoneSurrogatesMatchNode(t *testing.T) {
	var v struct {
		Strings []struct {
			Input, Canonical, Display string
			Units                     int
			Lone                      bool
		}
		Object struct{ Input, Canonical string }
	}
	wiretest.LoadVector(t, "surrogates.json", &v)
	for _, s := range v.Strings {
		doc := []byte(s.Input)
		if got, err := wire.Canonical(doc); err != nil || string(got) != s.Canonical {
			t.Errorf("Canonical(%s): got %s, %v; want %s", doc, got, err, s.Canonical)
		}
		var text string
		if err := wire.Decode(doc, &text); err != nil || text != s.Display || wire.UTF16Len(text) != s.Units {
			t.Errorf("Decode(%s): got %q, %v; want %q, %d units", doc, text, err, s.Display, s.Units)
		}
		items, err := wire.ParsePush([]byte(`{"items":[{"item_id":`+s.Input+`}]}`), 1, 1)
		if err != nil || items[0].ID != s.Display || items[0].IDOK == s.Lone {
			t.Errorf("item ID %s: got %+v, %v; want %q, IDOK %v", doc, items, err, s.Display, !s.Lone)
		}
	}
	if got, err := wire.Canonical([]byte(v.Object.Input)); err != nil || string(got) != v.Object.Canonical {
		t.Errorf("member order: got %s, %v; want %s", got, err, v.Object.Canonical)
	}
}

func TestLoneSurrogatesAreSignedAndCounted(t *testing.T) {
	var v struct {
		Envelope, Receipt string
		Hop               struct{ Method, Path, TS, Body, Sig string }
	}
	wiretest.LoadVector(t, "surrogates.json", &v)
	keys := wiretest.Keys(t)
	for _, tt := range []struct {
		last           string // replaces the last unit of a field of maximum length
		fits, verifies bool
	}{
		{`\ud83d`, true, true}, {`\uD83D`, true, true},
		{`\ud83e`, true, false}, {`\ufffd`, true, false}, {"\ufffd", true, false},
		{`x\ud83d`, false, false}, {`\ud83d\ude00`, false, false},
	} {
		edit := func(doc string) []byte { return []byte(strings.Replace(doc, `x\ud83d`, "x"+tt.last, 1)) }
		_, err := wire.ParseEnvelope(edit(v.Envelope))
		verifies := wire.VerifyEnvelope(edit(v.Envelope), keys["work"].Public()) == nil
		if (err == nil) != tt.fits || verifies != tt.verifies {
			t.Errorf("envelope: got %v, verifies %v; want %+v", err, verifies, tt)
		}
		r, err := wire.CheckReceipt(edit(v.Receipt))
		if verifies := r.SignedBy(keys["home"].Public()); (err == nil) != tt.fits || verifies != tt.verifies {
			t.Errorf("receipt: got %v, verifies %v; want %+v", err, verifies, tt)
		}
	}
	renamed := strings.Replace(v.Envelope, `"\ud83e":2`, `"\ud83f":2`, 1)
	if err := wire.VerifyEnvelope([]byte(renamed), keys["work"].Public()); !errors.Is(err, wire.ErrBadSignature) {
		t.Errorf("renamed member: got %v; want ErrBadSignature", err)
	}
	if h := v.Hop; !keys["work"].Public().Verify(wire.HopPayload(h.Method, h.Path, h.TS, []byte(h.Body)), h.Sig) {
		t.Error("the signed request does not verify")
	}
}

// Canonical preserves the value that encoding/json reads, and equals jsontext's
// canonical form for every document without a lone surrogate.
func FuzzCanonicalMatchesLibraries(f *testing.F) {
	seed(f)
	f.Fuzz(func(t *testing.T, doc []byte) {
		got, err := wire.Canonical(doc)
		if want := wire.CheckJSON(doc); !errors.Is(err, want) {
			t.Fatalf("got %v; want %v", err, want)
		}
		if err != nil {
			return
		}
		want := jsontext.Value(doc).Clone()
		err = want.Canonicalize()
		if (err != nil) != wire.HasLoneSurrogate(doc) || err == nil && !bytes.Equal(got, want) {
			t.Errorf("got %s; want %s, %v", got, want, err)
		}
		if bytes.Contains(doc, []byte("{")) {
			return // a map cannot hold names that differ only in a lone surrogate
		}
		var ours, theirs any
		if err := errors.Join(wire.Decode(got, &ours), json.Unmarshal(doc, &theirs)); err != nil || !reflect.DeepEqual(ours, theirs) {
			t.Errorf("got %q, %v; want %q", ours, err, theirs)
		}
	})
}
