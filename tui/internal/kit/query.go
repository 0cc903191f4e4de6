package kit

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// Query is a parsed filter. Every list has the same grammar: NAME:VALUE sets a field, and any
// other word is a search term.
type Query struct {
	Terms        []string // each must match a text of a row
	From, To     string   // hosts, as typed
	Host, Actor  string
	Kind         string
	Since, Until time.Time
}

// Grammar says which fields of a Query a list supports. For any other name, NAME:VALUE is a
// search term, because IDs can contain colons.
type Grammar struct {
	Fields []string // of: from, to, host, actor, kind, since and until
	Kinds  []string // the values of kind, which may also be typed alone; nil allows any value
}

// spellings has the other names of the fields.
var spellings = map[string]string{"sender": "from", "target": "to", "by": "actor", "state": "kind", "op": "kind", "older": "until"}

// examples has a value of each field for the hint.
var examples = map[string]string{"from": "HOST", "to": "HOST", "host": "HOST", "actor": "NAME", "kind": "KIND", "since": "12h", "until": "1h"}

// hint lists what a filter can contain.
func (g Grammar) hint() string {
	words := append([]string{"any text"}, g.Kinds...)
	for _, name := range g.Fields {
		if name != "kind" || g.Kinds == nil {
			words = append(words, name+":"+examples[name])
		}
	}
	return strings.Join(words, ", ")
}

// fieldOf splits a word that names a supported field. It returns "" for any other word.
func (g Grammar) fieldOf(word string) (name, value string) {
	name, value, isNamed := strings.Cut(word, ":")
	name = strings.ToLower(name)
	if !isNamed && slices.Contains(g.Kinds, name) {
		return "kind", name
	}
	if name = cmp.Or(spellings[name], name); !isNamed || !slices.Contains(g.Fields, name) {
		return "", word
	}
	return name, input.Trim(value)
}

// HasField reports whether a filter sets any field.
func (g Grammar) HasField(filter string) bool {
	return slices.ContainsFunc(strings.Fields(filter), func(word string) bool {
		name, _ := g.fieldOf(input.Trim(word))
		return name != ""
	})
}

// Parse parses a filter. Its errors are errkind.ErrBadRequest.
func (g Grammar) Parse(filter string, now time.Time) (q Query, err error) {
	texts := map[string]*string{"from": &q.From, "to": &q.To, "host": &q.Host, "actor": &q.Actor, "kind": &q.Kind}
	times := map[string]*time.Time{"since": &q.Since, "until": &q.Until}
	for words := strings.Fields(filter); len(words) > 0; words = words[1:] {
		switch name, value := g.fieldOf(input.Trim(words[0])); {
		case name == "":
			q.Terms = append(q.Terms, strings.TrimPrefix(value, "id:"))
		case times[name] != nil:
			words[0] = value
			var n int
			*times[name], n, err = parseLeadingTime(words, now)
			words = words[n-1:]
			err = badField(name, err)
		case value == "":
			err = badField(name, errors.New("write a value after the colon"))
		case name == "kind" && g.Kinds != nil:
			q.Kind, err = input.Choice(value, g.Kinds...)
			err = badField(name, err)
		default:
			*texts[name] = value
		}
		if err != nil {
			return Query{}, err
		}
	}
	return q, nil
}

func badField(name string, err error) error {
	if err == nil {
		return nil
	}
	return errkind.Errorf(errkind.ErrBadRequest, "%s: %w", name, err)
}

// maxTimeWords is the most words that a time in a filter can have.
const maxTimeWords = 6

// parseLeadingTime parses as many words as form a time, and returns their number, at least 1.
func parseLeadingTime(words []string, now time.Time) (at time.Time, n int, err error) {
	for n = min(len(words), maxTimeWords); ; n-- {
		if at, err = input.Past(strings.Join(words[:n], " "), now); err == nil || n == 1 {
			return at, n, err
		}
	}
}

// IsFilterError reports whether err could mean that a filter was rejected.
func IsFilterError(err error) bool {
	return errors.Is(err, errkind.ErrBadRequest) || errors.Is(err, errkind.ErrNotFound)
}
