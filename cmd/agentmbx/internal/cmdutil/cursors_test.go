package cmdutil

import (
	"strconv"
	"testing"
)

func TestCursorsEndAListing(t *testing.T) {
	for _, period := range []int{1, 3, 2 * maxPages} {
		c, pages := Cursors{}, 1
		for c.Follow(strconv.Itoa(pages-1), strconv.Itoa(pages%period)) == nil {
			pages++
		}
		if want := min(period, maxPages); pages != want {
			t.Errorf("got %d pages; want %d", pages, want)
		}
	}
}
