package admincmd

import (
	"bufio"
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	maxListInput  = 128 << 20 // fits maxRefs hosts as "hosts list --json" prints them
	maxEntryInput = 1 << 20
)

// listReader limits a list on stdin, and the bytes from one entry to the next.
type listReader struct {
	r            io.Reader
	total, lines int
	sinceEntry   int   // the parser resets it
	err          error // the first one other than io.EOF
}

func (r *listReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p[:min(len(p), 4096)])
	r.total, r.sinceEntry, r.lines = r.total+n, r.sinceEntry+n, r.lines+bytes.Count(p[:n], []byte("\n"))
	if r.total > maxListInput || r.sinceEntry > maxEntryInput {
		r.err = errkind.Usage(fmt.Errorf("stdin is larger than %d MiB, or %d MiB for one entry: pass a shorter list; nothing was done", maxListInput>>20, maxEntryInput>>20))
	} else if err != nil && err != io.EOF {
		r.err = fmt.Errorf("read stdin: %w", err)
	}
	if r.err != nil {
		return 0, r.err
	}
	return n, err
}

// hostList is the input of a bulk command.
type hostList struct {
	hosts   []string                  // distinct names, fingerprints or keys
	names   map[wire.PublicKey]string // the names that JSON input gives for keys
	partial bool                      // the input is a JSON page with more to follow
	from    *listReader
}

// readHosts reads a host list from stdin. Commands call it before they open the store,
// whose lock the command that writes the list may hold.
func readHosts(e cmdutil.Streams) (list hostList, err error) {
	if cmdutil.Interactive(e.In) {
		return list, errkind.Usage(errors.New("stdin is a terminal: with -, pipe in one host per line, or the output of hosts list --json"))
	}
	list, err = parseHosts(e.In)
	switch {
	case list.from.err != nil:
		return list, list.from.err
	case err != nil:
		return list, errkind.Usage(fmt.Errorf("stdin: %w; nothing was done", err))
	case len(list.hosts) == 0: // the command before the pipe may have failed
		return list, errkind.NotFound(errors.New("no hosts on stdin: nothing was done"))
	case list.partial:
		fmt.Fprintln(e.Err, "agentmbx: warning: the list on stdin is only its first page; list with --all for the rest")
	}
	return list, nil
}

// parseHosts parses lines of text, or JSON if the input starts with a bracket.
func parseHosts(in io.Reader) (list hostList, err error) {
	list.names = map[wire.PublicKey]string{}
	text := bufio.NewReader(input.NewReader(in))
	head, _ := text.Peek(1024) // a later read returns the error again
	list.from = &listReader{r: text}
	if start := input.Trim(string(head)); strings.HasPrefix(start, "{") || strings.HasPrefix(start, "[") {
		err = list.addJSON(list.from)
	} else {
		err = list.addLines(list.from)
	}
	seen := map[string]bool{}
	list.hosts = slices.DeleteFunc(list.hosts, func(h string) bool {
		repeated := seen[h]
		seen[h] = true
		return repeated
	})
	return list, err
}

func (l *hostList) addHost(text string) error {
	_, notKey := wire.ParsePublicKey(text)
	_, notFingerprint := wire.ParseFingerprint(text)
	if notKey != nil && notFingerprint != nil && !wire.ValidHostName(text) {
		return fmt.Errorf("%s is not a host name, fingerprint or key", cmdutil.QuoteValue(text))
	}
	if len(l.hosts) == maxRefs {
		return fmt.Errorf("more than %d hosts", maxRefs)
	}
	l.hosts, l.from.sinceEntry = append(l.hosts, strings.Clone(text)), 0
	return nil
}

func (l *hostList) addLines(r io.Reader) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 2*maxEntryInput)
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		if i := bytes.IndexAny(data, "\r\n"); i >= 0 && i+1 < len(data) && data[i] == '\r' && data[i+1] != '\n' {
			return i + 1, data[:i], nil
		}
		return bufio.ScanLines(data, atEOF)
	})
	for n := 1; lines.Scan(); n++ {
		line := input.Trim(strings.TrimRight(input.Trim(lines.Text()), ",;")) // spreadsheets add empty columns
		if line == "" || line[0] == '#' {
			continue
		}
		if err := l.addHost(line); err != nil {
			return fmt.Errorf("line %d: %w: pass one host per line, or list with --json", n, err)
		}
	}
	return lines.Err()
}

// addJSON reads a sequence of pages, arrays and single hosts.
func (l *hostList) addJSON(r io.Reader) (err error) {
	d := jsontext.NewDecoder(r, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for err == nil {
		switch d.PeekKind() {
		case '[':
			l.partial, err = false, readEach(d, l.addEntry)
		case '{':
			err = l.addObject(d)
		default:
			var entry jsontext.Value
			if entry, err = d.ReadValue(); err == io.EOF {
				return nil
			} else if err == nil {
				err = l.addEntry(entry)
			}
		}
	}
	if bad, ok := errors.AsType[*jsontext.SyntacticError](err); ok { // its text quotes the input
		unread := d.UnreadBuffer()
		unread = unread[min(max(int(bad.ByteOffset-d.InputOffset()), 0), len(unread)):]
		return fmt.Errorf("malformed JSON after %s: line %d: check that it is complete, check the commas, brackets and double quotes, and remove any comment",
			display.Plural(len(l.hosts), "host"), 1+l.from.lines-bytes.Count(unread, []byte("\n")))
	}
	return err
}

// readEach calls read for each element of the next array, or each name of the next object.
func readEach(d *jsontext.Decoder, read func(jsontext.Value) error) error {
	_, err := d.ReadToken()
	for err == nil && d.PeekKind() != ']' && d.PeekKind() != '}' {
		var v jsontext.Value
		if v, err = d.ReadValue(); err == nil {
			err = read(v)
		}
	}
	if err == nil {
		_, err = d.ReadToken()
	}
	return err
}

// addObject reads a page or a single host.
func (l *hostList) addObject(d *jsontext.Decoder) error {
	var key, name, next string
	fields, isPage := map[string]*string{`"key"`: &key, `"name"`: &name, `"next"`: &next}, false
	err := readEach(d, func(member jsontext.Value) error {
		switch field := strings.ToLower(string(member)); {
		case field == `"items"` && d.PeekKind() == '[': // an enrolment has a number here
			isPage = true
			return readEach(d, l.addEntry)
		case fields[field] != nil && d.PeekKind() == '"':
			value, err := d.ReadToken()
			*fields[field] = value.String()
			return err
		}
		return d.SkipValue()
	})
	l.partial = next != ""
	if err != nil || isPage {
		return err
	}
	return l.addNamed(key, name)
}

// addEntry adds a string or an object with a key.
func (l *hostList) addEntry(entry jsontext.Value) error {
	var host struct{ Key, Name string }
	if json.Unmarshal(entry, &host) != nil && json.Unmarshal(entry, &host.Key) != nil {
		host.Key = ""
	}
	return l.addNamed(host.Key, host.Name)
}

func (l *hostList) addNamed(key, name string) error {
	if key == "" {
		return fmt.Errorf(`JSON entry %d has no "key": pass the output of hosts list --json`, len(l.hosts)+1)
	}
	if err := l.addHost(input.Trim(key)); err != nil {
		return fmt.Errorf("JSON entry %d: %w", len(l.hosts)+1, err)
	}
	if key, err := wire.ParsePublicKey(input.Trim(key)); err == nil {
		l.names[key] = fmt.Sprintf("%.100s", name) // longer than any valid name
	}
	return nil
}
