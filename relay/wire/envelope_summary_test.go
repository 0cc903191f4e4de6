package wire

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const openedEnvelope = `{"body": "a \"body\":\n\ud800é","enc":{"body":"c2VhbGVk","enc":{"body":"kept"},"v":1},` +
	`"authority":{"body":"kept"},"meta":{"tags":["body"],"body":"x"},"subject":"body","to":["owner"],"v":3}`

func checkDecodesAsDecode(t *testing.T, doc []byte) {
	t.Helper()
	var want Envelope
	wantErr := Decode(doc, &want)
	want.Body = ""
	if want.Enc != nil {
		want.Enc.Body = ""
	}
	got, err := DecodeWithoutBodies(doc)
	if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: got %+v, %v; want %+v, %v", doc, got, err, want, wantErr)
	}
}

func TestDecodeWithoutBodiesAgreesWithDecode(t *testing.T) {
	for _, doc := range []string{
		openedEnvelope, "", "null", "[]", `{"body":null,"enc":null}`, `{"body":1}`, `{"enc":"x"}`, `{"enc":{"body":[]}}`,
		`{"b\u006fdy":"x"}`, `{"Body":"x"}`, `{"body":"x","body":"y"}`, "{\"body\":\"\xff\"}", `{"body":"x"} {}`,
	} {
		checkDecodesAsDecode(t, []byte(doc))
	}
	const alphabet = "\"\\{}[]:, 1u\xff\n"
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		doc := []byte(openedEnvelope)
		for range 1 + random.IntN(3) {
			i := random.IntN(len(doc) - 1)
			doc = slices.Replace(doc, i, i+random.IntN(2), alphabet[random.IntN(len(alphabet))])
		}
		checkDecodesAsDecode(t, doc)
	}
}

func BenchmarkDecodeEnvelope(b *testing.B) {
	doc := []byte(strings.Replace(openedEnvelope, "a ", strings.Repeat(`a line of some text\n`, 12_000), 1))
	for name, decode := range map[string]func() error{
		"whole": func() error { return Decode(doc, new(Envelope)) },
		"without bodies": func() error {
			_, err := DecodeWithoutBodies(doc)
			return err
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := decode(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestBodiesAreNotCopied(t *testing.T) {
	s := bodyStripper{cursor: newCursor([]byte(`{"body":"plain","enc":{"body":"sealed"}}`))}
	if err := s.readDocument(s.stripValue); err != nil || string(s.out) != `{"body":"","enc":{"body":""` {
		t.Errorf("got %s, %v; want empty bodies", s.out, err)
	}
}
