package cmdutil

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
)

// While its reader stalls, a LogWriter keeps the first lines in order and counts the rest.
func TestLogWriterDropsLinesForAStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, stream := io.Pipe()
		w := NewLogWriter(stream)
		const lines = 5000
		for i := range lines {
			fmt.Fprintf(w, "%099d\n", i)
		}
		if _, err := fmt.Fprintf(w, "%099d\n", lines); !errors.Is(err, errLogStalled) {
			t.Errorf("a line that is dropped: got %v; want a stall", err)
		}
		kept := lines + 1 - int(w.Dropped())
		if err := w.Check(t.Context()); !errors.Is(err, errLogStalled) || kept != 1+maxLogQueue/100 {
			t.Fatalf("got %v and %d lines kept; want a stall and a full queue", err, kept)
		}
		scanner := bufio.NewScanner(reader)
		for i := range kept {
			if !scanner.Scan() || scanner.Text() != fmt.Sprintf("%099d", i) {
				t.Fatalf("line %d: got %q", i, scanner.Text())
			}
		}
		if err := w.Check(t.Context()); err != nil {
			t.Errorf("after the reader has resumed: got %v", err)
		}
		reader.Close()
		if _, err := fmt.Fprintln(w, "lost"); err == nil || !errors.Is(w.Check(t.Context()), io.ErrClosedPipe) {
			t.Errorf("after the reader has gone: got %v; want the stream's error", err)
		}
	})
}
