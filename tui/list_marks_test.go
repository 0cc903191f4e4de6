package tui

import (
	"testing"
)

//test:slow
func TestMarksCoverTheWholeFilteredList(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	noisy, target := r.enrol("noisy"), r.enrol("target")
	r.sendMany(noisy, target, 1100)
	r.sendMessage(r.enrol("friend"), target)

	r.press("2", "enter").sees("of 100+").press(" ", "G").sees("▸  friend", "of 1101").press("k", "V").sees("1,100 marked")
	r.press(" ").sees("1,099 marked").press("esc").lacks("marked").press("V", "k", "k", "V").sees("3 marked")

	r.press("/").types("from:noisy").press("enter")
	loading := r.pressLate("A")
	r.press("h").lacks("Hold").runCmd(loading)
	r.sees("1,100 marked").press("h", "x", "enter", "y").sees("held 1100 of 1100 items", "nothing found")
	if ids, _ := r.pull(target, 0); len(ids) != 1 {
		t.Errorf("got %d deliverable items; want only the friend's", len(ids))
	}
	r.press("4").inOrder("held", "noisy", "1,100").press("enter", "G", " ", "k", "V", "l", "y").sees("released 2 of 2 items").press("A").sees("1,098 marked")
	r.press("3", "A", "b").sees("Block 3 hosts?")
}
