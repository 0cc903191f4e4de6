package compat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func decode(t *testing.T, data string) (v any) {
	t.Helper()
	d := json.NewDecoder(strings.NewReader(data))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("decode %q: %v", data, err)
	}
	return v
}

// at returns the value at a path such as "routes.0.state", or nil.
func at(v any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		switch parent := v.(type) {
		case map[string]any:
			v = parent[key]
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i >= len(parent) {
				return nil
			}
			v = parent[i]
		default:
			return nil
		}
	}
	return v
}

func textAt(v any, path string) string { return fmt.Sprint(at(v, path)) }

func listAt(v any, path string) []any {
	list, _ := at(v, path).([]any)
	return list
}

// addFields adds the path and type of every value in v.
func (s set) addFields(path string, v any) {
	s[fmt.Sprintf("%s (%T)", path, v)] = true
	switch v := v.(type) {
	case map[string]any:
		for key, child := range v {
			s.addFields(path+"."+key, child)
		}
	case []any:
		for _, child := range v {
			s.addFields(path+"[]", child)
		}
	}
}

// differences lists where got lacks a value of want. Objects may have more fields, and
// lists may be in another order.
func differences(path string, got, want any) (list []string) {
	switch want := want.(type) {
	case map[string]any:
		object, _ := got.(map[string]any)
		for key, value := range want {
			list = append(list, differences(path+"."+key, object[key], value)...)
		}
	case []any:
		rows, _ := got.([]any)
		if len(rows) != len(want) {
			list = append(list, fmt.Sprintf("%s: got %d rows; want %d", path, len(rows), len(want)))
		}
		for _, w := range want {
			if !slices.ContainsFunc(rows, func(row any) bool { return differences(path, row, w) == nil }) {
				list = append(list, fmt.Sprintf("%s: got %v; want a row with %v", path, rows, w))
			}
		}
	default:
		if fmt.Sprint(got) != fmt.Sprint(want) {
			list = append(list, fmt.Sprintf("%s: got %v; want %v", path, got, want))
		}
	}
	return list
}
