package display

import (
	"errors"
	"testing"
)

func TestOneLine(t *testing.T) {
	if got, want := OneLine(errors.New("a\n\n\tb\r\nc")), "a; b; c"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}
