package mcp

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/modelcontextprotocol/go-sdk/jsonrpc"
	"github.com/modelcontextprotocol/go-sdk/mcp"
)

// Limits of a line of input.
const (
	maxLineBytes = 16 << 20 // without the newline
	maxDepth     = 1000     // as in the SDK
)

// newTransport returns a transport that refuses a bad line and reads on. The SDK's own would end the session.
func newTransport(in io.Reader, out io.Writer) mcp.Transport {
	shared := &sharedWriter{w: out}
	filter := &lineFilter{in: bufio.NewReaderSize(in, 64<<10), out: shared}
	return &mcp.IOTransport{Reader: io.NopCloser(filter), Writer: shared, MaxLineLength: -1}
}

// sharedWriter keeps refusals out of the SDK's messages, each of which is one Write.
type sharedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (s *sharedWriter) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Write(p)
}

// Close leaves the output open.
func (s *sharedWriter) Close() error { return nil }

// lineFilter passes on the lines that are messages within the limits, and responds to the others itself.
type lineFilter struct {
	in     *bufio.Reader
	out    io.Writer
	unread []byte // of the last line that was accepted

	hasBatches bool // the client has asked for a revision of the protocol that has them
}

func (f *lineFilter) Read(p []byte) (int, error) {
	for len(f.unread) == 0 {
		l, err := readLine(f.in)
		if err != nil {
			return 0, err
		}
		text := bytes.TrimSpace(l.text)
		if len(text) == 0 && l.size <= maxLineBytes {
			continue
		}
		if refusal := f.check(l); refusal == nil {
			f.unread = append(text, '\n')
		} else if err := f.refuse(l, refusal); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// refuse responds with an error, unless l is a notification. The ID is null if it cannot be read.
func (f *lineFilter) refuse(l *line, refusal *jsonrpc.Error) error {
	var id any
	if message, err := jsonrpc.DecodeMessage(l.outline); err == nil {
		request, isRequest := message.(*jsonrpc.Request)
		if !isRequest || !request.IsCall() {
			return nil
		}
		id = request.ID.Raw()
	}
	return json.NewEncoder(f.out).Encode(map[string]any{"jsonrpc": "2.0", "id": id, "error": refusal})
}

// maxOutlineBytes is ample for a method and an ID.
const maxOutlineBytes = 4 << 10

// line is a line of input, which is scanned as it arrives.
type line struct {
	text []byte // nil if size is over maxLineBytes
	size int

	// outline is the text with each nested object and array left empty. It has the request's ID,
	// which many clients write after the parameters.
	outline []byte

	depth, deepest    int
	inString, escaped bool
}

// readLine returns io.EOF only after the last line, which needs no newline.
func readLine(in *bufio.Reader) (*line, error) {
	l := &line{}
	for {
		part, err := in.ReadSlice('\n')
		l.add(bytes.TrimSuffix(part, []byte("\n")))
		if errors.Is(err, io.EOF) && l.size > 0 {
			return l, nil
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return l, err
		}
	}
}

func (l *line) add(part []byte) {
	l.size += len(part)
	if l.size <= maxLineBytes {
		l.text = append(l.text, part...)
	} else {
		l.text = nil
	}
	for _, c := range part {
		before := l.depth
		l.scan(c)
		isPadding := !l.inString && c <= ' '
		if min(before, l.depth) <= 1 && !isPadding && len(l.outline) < maxOutlineBytes {
			l.outline = append(l.outline, c)
		}
	}
}

func (l *line) scan(c byte) {
	switch {
	case l.escaped:
		l.escaped = false
	case c == '"':
		l.inString = !l.inString
	case l.inString:
		l.escaped = c == '\\'
	case c == '{', c == '[':
		l.depth++
		l.deepest = max(l.deepest, l.depth)
	case c == '}', c == ']':
		l.depth--
	}
}

func newRefusal(code int64, reason string) *jsonrpc.Error {
	return &jsonrpc.Error{Code: code, Message: "nothing was done: " + reason}
}

// check returns nil if the SDK can decode the line.
func (f *lineFilter) check(l *line) *jsonrpc.Error {
	switch {
	case l.size > maxLineBytes:
		return newRefusal(jsonrpc.CodeInvalidRequest, fmt.Sprintf("a line of input may have at most %d MiB", maxLineBytes>>20))
	case l.deepest > maxDepth:
		return newRefusal(jsonrpc.CodeInvalidRequest, fmt.Sprintf("a line of input may be nested at most %d levels deep", maxDepth))
	case !json.Valid(l.text):
		return newRefusal(jsonrpc.CodeParseError, "each line of input must be one JSON value")
	case l.outline[0] == '[' && !f.hasBatches:
		return newRefusal(jsonrpc.CodeInvalidRequest, "this revision of the protocol has no batches")
	case l.outline[0] == '[' && !isValidBatch(l.text):
		return newRefusal(jsonrpc.CodeInvalidRequest, "a batch must have one or more JSON-RPC 2.0 messages with different IDs")
	case l.outline[0] == '[':
		return nil
	}
	message, err := jsonrpc.DecodeMessage(l.text)
	if err != nil {
		return newRefusal(jsonrpc.CodeInvalidRequest, "the line is not a JSON-RPC 2.0 message")
	}
	if request, ok := message.(*jsonrpc.Request); ok && request.Method == "initialize" {
		var params mcp.InitializeParams
		f.hasBatches = json.Unmarshal(request.Params, &params) == nil && slices.Contains(revisionsWithBatches, params.ProtocolVersion)
	}
	return nil
}

var revisionsWithBatches = []string{"2024-11-05", "2025-03-26"}

func isValidBatch(text []byte) bool {
	var batch []json.RawMessage
	if json.Unmarshal(text, &batch) != nil || len(batch) == 0 {
		return false
	}
	seen := map[jsonrpc.ID]bool{}
	for _, raw := range batch {
		message, err := jsonrpc.DecodeMessage(raw)
		if err != nil {
			return false
		}
		if request, ok := message.(*jsonrpc.Request); ok && request.IsCall() {
			if seen[request.ID] {
				return false
			}
			seen[request.ID] = true
		}
	}
	return true
}
