package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// parsedFile holds the settings of a YAML file with their positions. Viper's own reader
// would lose the lines and ignore unknown keys. No error quotes a value, because one
// under the wrong key may be a secret.
type parsedFile struct {
	path    string
	entries map[string]entry
	errs    []error
}

const maxFileErrors = 100

func parseFile(path string, b []byte) *parsedFile {
	f := &parsedFile{path: path, entries: map[string]entry{}}
	if root := f.readDocument(b); root != nil {
		f.readSection(root, "")
	}
	return f
}

// readDocument returns the file's only document, or nil.
func (f *parsedFile) readDocument(b []byte) *yaml.Node {
	root, err := parseYAML(b)
	if err != nil {
		f.reportError(&yaml.Node{Line: 1}, "", err)
	}
	return root
}

// parseYAML returns the one document in a file, or nil if it is empty. Its error is an
// *[input.FieldError].
func parseYAML(file []byte) (*yaml.Node, error) {
	text := input.Text(file)
	if err := checkSeparators(text); err != nil {
		return nil, err
	}
	docs, err := decodeYAML(text)
	switch {
	case err != nil:
		return nil, syntaxError(text, err)
	case len(docs) > 1:
		return nil, errorAt(docs[1], "the file has more than one YAML document: merge them")
	case len(docs) == 0:
		return nil, nil
	}
	if err := new(expansion).add(docs[0]); err != nil {
		return nil, err
	}
	if err := keepAsTyped(docs[0], text); err != nil {
		return nil, err
	}
	return docs[0], nil
}

func errorAt(n *yaml.Node, text string) error { return &input.FieldError{Line: n.Line, Text: text} }

// reportError reports err at its own line, or else at the node's.
func (f *parsedFile) reportError(at *yaml.Node, prefix string, err error) {
	if e, ok := errors.AsType[*input.FieldError](err); ok {
		at, err = &yaml.Node{Line: e.Line}, errors.New(e.Text)
	}
	f.errorf(at, "%s%v", prefix, err)
}

func (f *parsedFile) errorf(at *yaml.Node, format string, args ...any) {
	f.errs = append(f.errs, fmt.Errorf("%s:%d: %s", f.path, at.Line, fmt.Sprintf(format, args...)))
}

// decodeYAML returns the documents that are not empty.
func decodeYAML(b []byte) (docs []*yaml.Node, err error) {
	for dec := yaml.NewDecoder(bytes.NewReader(b)); ; {
		var doc yaml.Node
		if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return nil, err
		}
		if !isNull(doc.Content[0]) {
			docs = append(docs, doc.Content[0])
		}
	}
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }

var (
	linePrefix  = lazyregexp.New(`^yaml: (line \d+: )?`)
	needsQuotes = lazyregexp.New(`:\s+([*@%:!&]|.*:\s)`)
)

// syntaxError reports the first line with which the file fails in the same way. The
// parser's own line number is often missing, or that of the enclosing section. This
// compares message text because the YAML library has no type for syntax errors.
func syntaxError(b []byte, err error) error {
	lines := bytes.SplitAfter(b, []byte("\n"))
	problem := linePrefix().ReplaceAllString(err.Error(), "")
	i := sort.Search(len(lines)-1, func(i int) bool {
		head := bytes.Join(lines[:i+1], nil)
		_, err := decodeYAML(head)
		hasProblem := err != nil && strings.HasSuffix(err.Error(), problem)
		return hasProblem || !utf8.Valid(head)
	})
	switch line := lines[i]; {
	case !utf8.Valid(line):
		problem = "save the file as UTF-8"
	case bytes.HasPrefix(bytes.TrimLeft(line, " "), []byte("\t")):
		problem = "indent with spaces, not tabs"
	case bytes.ContainsRune(bytes.Join(lines[max(i-1, 0):i+1], nil), '\u00a0'):
		problem = "replace the no-break space on or before this line"
	case bytes.HasPrefix(bytes.TrimSpace(lines[max(i-1, 0)]), []byte("//")):
		i, problem = max(i-1, 0), "start a comment with #"
	case bytes.HasPrefix(line, []byte("```")):
		problem = "remove the Markdown fence"
	case bytes.Contains(line, []byte(`" <`)):
		problem = `put single quotes around a quoted name and its address, as in '"Name" <address>'`
	case needsQuotes().Match(line) || strings.HasPrefix(problem, "unknown anchor"): // that text quotes the file
		problem = "put the value in quotes"
	}
	return &input.FieldError{Line: i + 1, Text: "invalid YAML: " + problem}
}

// readSection reads a mapping whose keys start with prefix.
func (f *parsedFile) readSection(n *yaml.Node, prefix string) {
	if n.Kind != yaml.MappingNode {
		if !isNull(n) {
			example, _ := findSetting(func(st Setting) bool { return strings.HasPrefix(st.Key, prefix) })
			f.errorf(n, "expected settings as key: value, such as %q", example.Key+": "+cmp.Or(example.def, "VALUE"))
		}
		return
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if len(f.errs) >= maxFileErrors {
			return
		}
		name, node := pair[0], pair[1]
		key := prefix + strings.ReplaceAll(strings.ToLower(name.Value), "-", "_")
		if st, ok := findSetting(func(st Setting) bool { return st.Key == key }); ok {
			f.readSetting(st, name, cmp.Or(node.Alias, node))
		} else if _, ok := findSetting(func(st Setting) bool { return strings.HasPrefix(st.Key, key+".") }); ok {
			f.readSection(node, key+".")
		} else {
			f.reportUnknownKey(name, prefix)
		}
	}
}

// findSetting returns the first matching setting that a file may have.
func findSetting(match func(Setting) bool) (Setting, bool) {
	for _, st := range declaredSettings() {
		if st.Key != "" && match(st) {
			return st, true
		}
	}
	return Setting{}, false
}

// reportUnknownKey reports a key, with a hint if it is in the wrong section or form.
func (f *parsedFile) reportUnknownKey(name *yaml.Node, prefix string) {
	typed := name.Value
	hint := "see docs/reference/settings.md"
	if st, ok := findSetting(func(st Setting) bool {
		return strings.HasSuffix("."+st.Key, "."+typed) || strings.ReplaceAll(st.Key, ".", "_") == typed || slices.Contains(st.Env, typed)
	}); ok {
		hint = "did you mean " + st.Key + "?"
	} else if strings.HasPrefix(typed, "alerts.") {
		hint = "nest it under alerts"
	} else if strings.Contains(strings.ToLower(typed), "database") {
		hint = "the database URL is a secret that the file cannot hold: set " + EnvDatabaseURL + " or " + EnvDatabaseURL + "_FILE"
	}
	f.errorf(name, "unknown key %s: %s", input.QuoteKey(prefix+typed), hint)
}

func (f *parsedFile) readSetting(st Setting, key, node *yaml.Node) {
	text, err := nodeText(node, st.value.syntax())
	switch first, twice := f.entries[st.Key]; {
	case err != nil:
		f.reportError(key, st.Key+": ", err)
	case twice:
		f.errorf(key, "%s is set twice, also on line %d", st.Key, first.key.Line)
	case !isBlank(st, text):
		f.entries[st.Key] = entry{text: text, source: source{kind: "file", name: st.Key, file: f.path, key: key, node: node}}
	case st.protects:
		f.errorf(key, "%s is empty: set it, or remove the line", st.Key)
	}
}

// nodeText returns a value as it would be written in a variable.
func nodeText(n *yaml.Node, form form) (string, error) {
	var number int64
	var list []string
	switch {
	case isNull(n) && n.Value == "~" && form.path:
		return "", errors.New("~ means no value in YAML: write ~/ for your home folder, or remove the line")
	case isNull(n):
		return "", nil
	case form.section && n.Kind == yaml.MappingNode:
		return toJSON(n)
	case form.list && n.Kind == yaml.SequenceNode && n.Decode(&list) == nil:
		return strings.Join(list, ","), nil
	case n.Kind != yaml.ScalarNode:
		return "", errors.New("expected " + form.expected)
	case form.number && n.ShortTag() == "!!int" && n.Decode(&number) == nil:
		return strconv.FormatInt(number, 10), nil // 0x10
	}
	return n.Value, nil
}

func toJSON(n *yaml.Node) (string, error) {
	if err := checkKeys(n); err != nil {
		return "", err
	}
	var v any
	decodeErr := n.Decode(&v)
	b, err := json.Marshal(v)
	if decodeErr != nil || err != nil { // omit the errors, which may quote the file
		return "", errorAt(n, "a value in this section starts with ! or *: put it in quotes")
	}
	return string(b), nil
}

// checkKeys finds keys that JSON cannot hold, and the mistakes {url:SECRET} and
// {password: SEC,RET}, which turn a secret into a key.
func checkKeys(n *yaml.Node) error {
	seen := map[string]int{}
	for i, child := range n.Content {
		switch {
		case n.Kind != yaml.MappingNode || i%2 == 1:
			if err := checkKeys(child); err != nil {
				return err
			}
		case n.Style&yaml.FlowStyle != 0 && isNull(n.Content[i+1]) && n.Content[i+1].Value == "":
			return errorAt(child, "a key in { } has no value: put a space after each colon, and quote values that contain a comma")
		case child.ShortTag() != "!!str" && child.ShortTag() != "!!merge":
			return errorAt(child, "keys must be text: put numbers in quotes")
		case seen[child.Value] != 0:
			return errorAt(child, fmt.Sprintf("a key appears more than once, also on line %d: remove the duplicate", seen[child.Value]))
		default:
			seen[child.Value] = child.Line
		}
	}
	return nil
}
