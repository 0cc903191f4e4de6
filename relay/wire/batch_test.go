package wire_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// An element is returned whole exactly when it has JSON syntax.
func FuzzParseBatch(f *testing.F) {
	seed(f)
	for _, s := range []string{
		`{"a":1,"a":2}`, "{\"\xff\":\"\xe2\"}", `1e999`, `"]\"}"`, ` [ { } , [ ] ] `,
		`[}`, `{]`, `[1,]`, `{"a"}`, `{1:1}`, `{"a":1,}`, `[1 2]`, `"\x"`, "\"\xff", `[`, ``,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		doc = doc[:min(len(doc), 10_000)] // within the depth limit of encoding/json
		docs, err := wire.ParseBatch([]byte(`{"list":[1,`+string(doc)+`,2]}`), "list", 3)
		whole := err == nil && len(docs) == 3 && bytes.Equal(docs[1], bytes.Trim(doc, " \t\r\n"))
		if want := json.Valid(doc); whole != want {
			t.Errorf("%q: got %q, %v; want returned whole: %v", doc, docs, err, want)
		}
	})
}
