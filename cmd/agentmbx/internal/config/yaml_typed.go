package config

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

var (
	// yamlLineBreak matches what the parser counts as the end of a line.
	yamlLineBreak = lazyregexp.New(`\r\n|[\n\r\x{85}\x{2028}\x{2029}]`)
	// nodeProperties matches the tag and the anchor before a value.
	nodeProperties = lazyregexp.New(`^(?:[!&]\S*[ \t]*){1,2}`)
	tagProperty    = lazyregexp.New(`^(?:&\S+[ \t]+)?!`)
	standardTag    = lazyregexp.New(`^(?:&\S+[ \t]+)?!!(?:str|int|float|bool)\s`)
	// commentLikeValue matches "#abc", without a comment after it, but not "# abc".
	commentLikeValue = lazyregexp.New(`^[ \t]*(#\S.*?)(?:[ \t]+#.*)?[ \t]*$`)
	// exactInteger matches the integers that YAML reads as people do. 010 would be 8.
	exactInteger = lazyregexp.New(`^(?:0|-?[1-9]\d*|[-+]?0[xXoObB]\w+)$`)
	// credentialKey matches the keys whose values may be any text.
	credentialKey = lazyregexp.New(`(?i)^(?:user|password|secret|token|(?:s3\.)?secret[-_]access[-_]key)$`)
)

// keepAsTyped undoes what YAML would silently make of the unquoted values in a document, whose
// source is text. Dates and numbers such as 007 become text. So does a credential that starts like
// a tag, an anchor or a comment. It refuses any other value that YAML would cut short.
func keepAsTyped(root *yaml.Node, text []byte) error {
	d := typedDocument{aliased: map[*yaml.Node]bool{}}
	for _, line := range yamlLineBreak().Split(string(text), -1) {
		d.lines = append(d.lines, []rune(line))
	}
	d.findAliases(root)
	return d.restoreValues(root)
}

type typedDocument struct {
	lines   [][]rune
	aliased map[*yaml.Node]bool
}

func (d typedDocument) findAliases(n *yaml.Node) {
	d.aliased[n.Alias] = true
	for _, child := range n.Content {
		d.findAliases(child)
	}
}

// sourceFrom returns the rest of the line on which n starts.
func (d typedDocument) sourceFrom(n *yaml.Node) string {
	if n.Line > len(d.lines) {
		return ""
	}
	line := d.lines[n.Line-1]
	return string(line[min(n.Column-1, len(line)):])
}

func (d typedDocument) restoreValues(parent *yaml.Node) (err error) {
	for i, n := range parent.Content {
		switch isMapping := parent.Kind == yaml.MappingNode; {
		case isMapping && i%2 == 0: // a key
		case n.Kind != yaml.ScalarNode:
			err = d.restoreValues(n)
		case isMapping && credentialKey().MatchString(parent.Content[i-1].Value):
			d.restoreCredential(parent, parent.Content[i-1].Value, n)
			fallthrough
		default:
			err = d.restoreScalar(n)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreCredential puts back the start of a credential, if it is certain where the value ends.
func (d typedDocument) restoreCredential(mapping *yaml.Node, key string, n *yaml.Node) {
	source := d.sourceFrom(n)
	isPlain := n.Style&^yaml.TaggedStyle == 0
	endIsUnknown := n.Value == "" && mapping.Style&yaml.FlowStyle != 0
	if !isPlain || endIsUnknown || d.aliased[n] || standardTag().MatchString(source) {
		return
	}
	properties := nodeProperties().FindString(source)
	comment := commentLikeValue().FindStringSubmatch(source)
	switch {
	case properties != "" && strings.HasPrefix(source[len(properties):], n.Value):
		setTyped(n, strings.TrimRight(properties+n.Value, " \t"))
	case comment != nil && n.Value == "" && !hasKey(mapping, key+"_file"):
		setTyped(n, comment[1])
	}
}

// setTyped makes n a quoted string, which has no source.
func setTyped(n *yaml.Node, text string) {
	*n = yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Tag: "!!str", Value: text, Line: n.Line}
}

func hasKey(mapping *yaml.Node, key string) bool {
	for i := 0; i < len(mapping.Content); i += 2 {
		if strings.EqualFold(strings.ReplaceAll(mapping.Content[i].Value, "-", "_"), key) {
			return true
		}
	}
	return false
}

func (d typedDocument) restoreScalar(n *yaml.Node) error {
	if n.Column == 0 { // see setTyped
		return nil
	}
	source := d.sourceFrom(n)
	switch tag := n.ShortTag(); {
	case tagProperty().MatchString(source) && !standardTag().MatchString(source):
		return errorAt(n, "a value starts with !, and YAML tags are not supported: put it in single quotes")
	case n.Anchor != "" && n.Value == "" && isNull(n) && !d.aliased[n]:
		return errorAt(n, "a value starts with &, which YAML reads as an anchor: put it in single quotes")
	case tag == "!!timestamp", tag == "!!float", tag == "!!int" && !exactInteger().MatchString(n.Value):
		n.Tag = "!!str"
	}
	return nil
}
