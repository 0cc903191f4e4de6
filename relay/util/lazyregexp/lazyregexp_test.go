package lazyregexp

import "testing"

func TestCompilesOnce(t *testing.T) {
	digits := New(`\d+`)
	if first, second := digits(), digits(); first != second || first.String() != `\d+` {
		t.Errorf("got %q at %p, then at %p; want one compiled pattern", first, first, second)
	}
}

func TestInvalidPatternPanicsAtOnceInTests(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("got no panic; want one before the first use")
		}
	}()
	New(`(`)
}
