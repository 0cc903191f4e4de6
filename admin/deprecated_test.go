package admin

import (
	"errors"
	"testing"
)

// Reading and Writing judge the Service itself, not the adapters around it.
func TestReadingAndWritingIgnoreAdapters(t *testing.T) {
	tests := []struct {
		name              string
		service           Service
		canRead, canWrite bool
	}{
		{"no optional interfaces", AsAPI(basicService{}), false, false},
		{"no optional interfaces, read-only", ReadOnly(basicService{}), false, false},
		{"optional interfaces", AsAPI(optionalService{}), true, true},
		{"optional interfaces, read-only", ReadOnly(optionalService{}), true, false},
		{"the API of a read-only service", AsAPI(ReadOnly(emptyAPI{})), true, false},
	}
	for _, tt := range tests {
		if _, err := Reading[Tracer](tt.service); errors.Is(err, ErrRefused) == tt.canRead {
			t.Errorf("%s: Reading: got %v; want allowed %v", tt.name, err, tt.canRead)
		}
		if _, err := Writing[Forgetter](tt.service); errors.Is(err, ErrRefused) == tt.canWrite {
			t.Errorf("%s: Writing: got %v; want allowed %v", tt.name, err, tt.canWrite)
		}
	}
}
