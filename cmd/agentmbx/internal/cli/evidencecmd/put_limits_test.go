package evidencecmd

import (
	"io"
	"strings"
	"testing"
)

func TestPutStopsAtInputThatIsNotJSONLines(t *testing.T) {
	for name, text := range map[string]string{
		"indented array": "[\n" + strings.Repeat("{},\n", 1<<20),
		"endless line":   strings.Repeat("a", maxSkippedLine+4<<20),
	} {
		p, in := putCounts{errw: io.Discard}, strings.NewReader(text)
		if err := p.readEvents(t.Context(), in, nil); p.Refused != 1 || in.Len() == 0 {
			t.Errorf("%s: got %v, %d refusals and %d unread bytes; want to stop at the first line", name, err, p.Refused, in.Len())
		}
	}
}
