package errkind

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestOf(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		err  error
		want Kind
		text string
	}{
		{"no kind", io.EOF, ErrFailed, "EOF"},
		{"wrapped", fmt.Errorf("%w: no such host", ErrNotFound), ErrNotFound, "not found: no such host"},
		{"given", Refused(io.EOF), ErrRefused, "EOF"},
		{"formatted", Errorf(ErrUnhealthy, "read: %w", io.EOF), ErrUnhealthy, "read: EOF"},
		{"given, then wrapped", fmt.Errorf("%w: %w", ErrRefused, Usage(io.EOF)), ErrBadRequest, "refused: EOF"},
		{"overridden", With(ErrFailed, NotFound(io.EOF)), ErrFailed, "EOF"},
	} {
		if got := Of(tt.err); got != tt.want || tt.err.Error() != tt.text {
			t.Errorf("%s: got %q, %q; want %q, %q", tt.name, got, tt.err, tt.want, tt.text)
		}
		if tt.want != ErrFailed && !errors.Is(tt.err, tt.want) {
			t.Errorf("%s: it does not match %q", tt.name, tt.want)
		}
	}
	if Of(nil) != None || With(ErrRefused, nil) != nil {
		t.Error("nil has a kind")
	}
}
