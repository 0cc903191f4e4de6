package input

import (
	"strings"
	"testing"
)

func TestLongPathIsRefused(t *testing.T) {
	if _, err := Path(strings.Repeat("a", 4097)); err == nil {
		t.Error("got no error")
	}
}

func TestCountValues(t *testing.T) {
	const doc = `{"a\\":[1,"\",[",[2,3]],"b":0}`
	for depth, want := range []int{0, 2, 5, 7, 7} {
		if got := CountValues([]byte(doc), depth); got != want {
			t.Errorf("depth %d: got %d; want %d", depth, got, want)
		}
	}
}
