package hostcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// readBody reads a body from a file, or from standard input for "" and "-".
func readBody(e cmdutil.Streams, path string) (string, error) {
	in := e.In
	if path != "" && path != "-" {
		f, err := os.Open(path)
		if errors.Is(err, os.ErrNotExist) {
			return "", errkind.NotFound(fmt.Errorf("--body-file: %w", err))
		}
		if err != nil {
			return "", fmt.Errorf("--body-file: %w", err)
		}
		defer func() { _ = f.Close() }()
		in = f
	} else if cmdutil.Interactive(in) {
		fmt.Fprintln(e.Err, "type the body, then press Ctrl-D:")
	}
	b, err := io.ReadAll(io.LimitReader(in, 2*wire.MaxPlainBody+4)) // UTF-16 may be twice as long
	b = fromUTF16(b)
	if err == nil && len(b) > wire.MaxPlainBody {
		err = errkind.Usage(fmt.Errorf("the body is over %d bytes: send it another way, and mention it with --ref", wire.MaxPlainBody))
	}
	return string(b), err
}

// fromUTF16 converts well-formed UTF-16 text with a byte order mark to UTF-8, keeping
// its line endings. It returns anything else unchanged, including all valid UTF-8.
func fromUTF16(b []byte) []byte {
	if utf8.Valid(b) {
		return b
	}
	text, err := io.ReadAll(input.NewReader(bytes.NewReader(b)))
	if err != nil || bytes.ContainsAny(text, "\x00\ufffd") { // binary, UTF-32 or malformed
		return b
	}
	return text
}
