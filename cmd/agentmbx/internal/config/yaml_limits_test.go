package config

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func TestLargeDocumentsAreRefusedCheaply(t *testing.T) {
	long, many := strings.Repeat("x", 100_000), strings.Repeat
	for name, file := range map[string]string{
		"aliases":        "alerts: {a: &a " + long + ", b: [" + many("*a,", 1000) + "]}",
		"merge keys":     "alerts: {a: &a {k: " + long + "}, b: [" + many("{<<: *a},", 1000) + "]}",
		"nested aliases": "alerts: {a: &a [" + many("0,", 99) + "], b: &b [" + many("*a,", 99) + "], c: [" + many("*b,", 99) + "]}",
		"cycle":          "alerts: &a {a: *a}",
		"duplicate keys": "a: &a {" + many("k,", 3000) + "}\nalerts: {b: *a}",
		"tiny values":    "alerts: [" + many("a,", 500_000) + "]",
		"nesting":        many("- ", 500_000),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := errors.Join(parseFile("f", []byte(file)).errs...)
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > 16<<20 || !strings.HasPrefix(fmt.Sprint(err), "f:1: the document ") {
			t.Errorf("%s: got %.200v after allocating %d MiB", name, err, got>>20)
		}
	}
}

func TestOrdinaryAnchorsExpand(t *testing.T) {
	f := parseFile("f", []byte("alerts: {a: &a {k: &v 1}, b: {<<: *a, l: *v}}"))
	if got, want := f.entries["alerts"].text, `{"a":{"k":1},"b":{"k":1,"l":1}}`; got != want {
		t.Errorf("got %s, %v; want %s", got, f.errs, want)
	}
}

func TestEnvFileErrorsAreLimited(t *testing.T) {
	vars, errs := parseEnvFile("f", []byte(strings.Repeat("x\n", 1000)+"A=b"), asWritten)
	if len(errs) != maxFileErrors || vars["A"].text != "b" {
		t.Errorf("got %d errors and %v; want %d and A=b", len(errs), vars, maxFileErrors)
	}
}
