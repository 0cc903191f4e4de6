package server

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// maxInteger is the largest integer that every JSON reader reads exactly.
const maxInteger = 1<<53 - 1

// queryParams returns the named query parameters and ignores the others. It rejects a
// repeated parameter or an invalid escape.
func (c *call) queryParams(names ...string) (map[string]string, error) {
	got := make(map[string]string, len(names))
	for part := range strings.SplitSeq(c.query, "&") {
		rawName, rawValue, _ := strings.Cut(part, "=")
		name, err := url.QueryUnescape(rawName)
		if err != nil {
			return nil, errQuery
		}
		if !slices.Contains(names, name) {
			continue
		}
		_, twice := got[name]
		if got[name], err = url.QueryUnescape(rawValue); err != nil || twice {
			return nil, errQuery
		}
	}
	return got, nil
}

// integerParam parses a parameter as an unsigned decimal. It returns 0 if the parameter is absent.
func integerParam(q map[string]string, name string) (int64, error) {
	s, given := q[name]
	if !given {
		return 0, nil
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil || n > maxInteger || s[0] == '+' {
		return 0, errQuery
	}
	return int64(n), nil
}
