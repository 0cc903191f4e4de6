package cmdutil

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
)

// A list continues past short or empty pages, stops at the limit, and prints a single JSON
// document.
func TestPrintList(t *testing.T) {
	pages := map[string]admin.Page[string]{
		"":   {Items: []string{"a\x1b[2J", "b"}, Next: "p2", Looked: 10},
		"p2": {Items: nil, Next: "p3", Looked: 10},
		"p3": {Items: []string{"c"}, Looked: 3},
	}
	l := List[string]{One: "letter", Many: "letters", Heading: "LETTER", Cells: func(s string) []string { return []string{s} }}
	l.Page = func(p admin.Paging) (admin.Page[string], error) { return pages[p.After], nil }
	print := func(f Listing) (string, string, error) {
		var out, errw bytes.Buffer
		f.Cursor = "after"
		err := PrintList(Streams{Out: &out, Err: &errw}, &f, l)
		return out.String(), errw.String(), err
	}
	out, errw, err := print(Listing{Limit: 3})
	if err != nil || out != "LETTER\na?[2J\nb\nc\n" || errw != "3 letters\n" {
		t.Errorf("as a table: got %q, %q, %v; want three rows and their count", out, errw, err)
	}
	out, errw, err = print(Listing{Limit: 2})
	if err != nil || strings.Contains(out, "c\n") || errw != "2 letters; more with --after p2\n" {
		t.Errorf("two of them: got %q, %q, %v; want two rows, and the next cursor", out, errw, err)
	}
	out, errw, err = print(Listing{All: true, JSON: true})
	var doc struct {
		Items  []string
		Next   *string
		Looked int64
	}
	if e := json.Unmarshal([]byte(out), &doc); e != nil || err != nil || len(doc.Items) != 3 || doc.Next != nil || doc.Looked != 23 || errw != "" {
		t.Errorf("as JSON: got %q, %q, %v, %v; want one document with three items", out, errw, err, e)
	}
	out, _, err = print(Listing{All: true, JSONLines: true})
	if err != nil || out != "\"a\\u001b[2J\"\n\"b\"\n\"c\"\n" {
		t.Errorf("as lines: got %q, %v; want one a row", out, err)
	}
	out, _, err = print(Listing{Limit: 1, startCursor: "end", JSON: true})
	if e := json.Unmarshal([]byte(out), &doc); e != nil || err != nil || !strings.Contains(out, `"items": []`) {
		t.Errorf("nothing: got %q, %v, %v; want a document without items", out, err, e)
	}
	pages["p3"] = admin.Page[string]{Next: "p3"}
	if _, _, err := print(Listing{All: true}); err == nil {
		t.Error("a page whose cursor repeats: got no error; want one")
	}
}
