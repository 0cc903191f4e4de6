package logtext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// jsonField is one member of a JSON object.
type jsonField struct {
	name  string
	value json.RawMessage
}

// stringValue returns the value if it is a string, and "" otherwise.
func (f jsonField) stringValue() (s string) {
	_ = json.Unmarshal(f.value, &s)
	return s
}

// jsonFields returns an object's members in order, up to the first malformed one.
func jsonFields(raw json.RawMessage) (fields []jsonField, ok bool) {
	d := json.NewDecoder(bytes.NewReader(raw))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil, false
	}
	for d.More() {
		name, err := d.Token()
		f := jsonField{name: fmt.Sprint(name)}
		if err != nil || d.Decode(&f.value) != nil {
			return fields, len(fields) > 0
		}
		fields = append(fields, f)
	}
	return fields, true
}

// describeFields describes each field once; an entry often names a host in several.
func describeFields(fields []jsonField, depth int) (parts []string) {
	for _, f := range fields {
		for _, p := range describeField(f, depth) {
			if !slices.ContainsFunc(parts, func(earlier string) bool { return earlier == p || strings.HasSuffix(earlier, " "+p) }) {
				parts = append(parts, p)
			}
		}
	}
	return parts
}

func describeField(f jsonField, depth int) []string {
	switch {
	case f.name == "created_at", f.name == "created_by": // the time and actor of this entry or an earlier one
		return nil
	case f.value[0] == '[':
		return describeArray(f)
	case f.value[0] == '{':
		return describeObject(f, depth)
	case f.name == "file":
		return nonEmpty(strings.TrimPrefix(path.Base(f.stringValue()), "."))
	case strings.HasSuffix(f.name, "bytes"):
		if n, err := strconv.ParseInt(string(f.value), 10, 64); err == nil && n >= 0 {
			return []string{f.name + "=" + display.Size(n)}
		}
	}
	if v := scalarText(f.value); v != "" {
		return []string{f.name + "=" + v}
	}
	return nil
}

// scalarText returns a string, number or boolean as text, and "" for other values. A key
// is returned as its fingerprint, and a time to the second.
func scalarText(v json.RawMessage) string {
	switch v[0] {
	case '[', '{', 'n':
		return ""
	case '"':
		s := jsonField{value: v}.stringValue()
		if key, err := wire.ParsePublicKey(s); err == nil {
			return key.Fingerprint()
		}
		if at, err := time.Parse(time.RFC3339, s); err == nil {
			return display.Time(at)
		}
		return s
	}
	return string(v)
}

// describeArray lists the elements of a short array, and counts those of any other.
func describeArray(f jsonField) []string {
	var list []json.RawMessage
	if json.Unmarshal(f.value, &list) != nil || len(list) == 0 {
		return nil
	}
	var names []string
	for _, v := range list[:min(len(list), summaryItems)] {
		names = append(names, nonEmpty(scalarText(v), subjectOf(v))...)
	}
	if len(names) == len(list) {
		return []string{f.name + ": " + strings.Join(names, ", ")}
	}
	return []string{f.name + ": " + humanize.Comma(int64(len(list)))}
}

// describeObject flattens "change", names a host or file, adds up counters, and lists
// the fields of anything else.
func describeObject(f jsonField, depth int) []string {
	fields, _ := jsonFields(f.value)
	if depth >= summaryDepth {
		return nil
	}
	if f.name == "change" {
		return describeFields(fields, depth+1)
	}
	if subject := subjectOf(f.value); subject != "" {
		return []string{subject}
	}
	if sum, ok := sumOf(fields); ok && depth == 0 {
		if sum == 0 {
			return nil
		}
		return []string{f.name + ": " + humanize.Comma(sum)}
	}
	if parts := describeFields(fields, depth+1); len(parts) > 0 {
		return []string{f.name + ": " + strings.Join(parts, ", ")}
	}
	return nil
}

// sumOf adds up an object that has only counters.
func sumOf(fields []jsonField) (sum int64, ok bool) {
	for _, f := range fields {
		n, err := strconv.ParseInt(string(f.value), 10, 64)
		if err != nil || f.name == "id" {
			return 0, false
		}
		sum += n
	}
	return sum, true
}

// subjectOf returns the host, client, file or route that an object names, or "".
func subjectOf(v json.RawMessage) string {
	var subject struct {
		Name        string `json:"name"`
		Fingerprint string `json:"fingerprint"`
		HostFP      string `json:"host_fp"`
		ClientID    string `json:"client_id"`
		File        string `json:"file"`

		Sender, Target wire.PublicKey
	}
	_ = json.Unmarshal(v, &subject) // a value that is not an object leaves subject empty
	if !subject.Sender.IsZero() && !subject.Target.IsZero() {
		return subject.Sender.Fingerprint() + " to " + subject.Target.Fingerprint()
	}
	return joinNonEmpty(" ", subject.Name, subject.Fingerprint, subject.HostFP, subject.ClientID, strings.TrimPrefix(path.Base(subject.File), "."))
}

func nonEmpty(list ...string) []string {
	return slices.DeleteFunc(list, func(s string) bool { return s == "" })
}

func joinNonEmpty(sep string, list ...string) string { return strings.Join(nonEmpty(list...), sep) }
