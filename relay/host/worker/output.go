package worker

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxOutput stops a command that prints for ever from filling the disk that holds the mail.
// It is a variable so that tests can lower it.
var maxOutput int64 = 256 << 20

// minFree is the free disk space that output leaves for the mail, including the reply that names its file.
const minFree = 16 << 20

// maxHostReserve is the most disk space that a host sets aside for pruning. It counts as free here,
// so that the reserve does not cut off output.
const maxHostReserve = 8 << 20

// maxExcerpt is how many bytes of its end a reply quotes, if the whole output cannot be in it.
const maxExcerpt = 4 << 10

var errOutputRefused = errors.New("no more output is accepted")

func (w *Worker) outputDir() string { return filepath.Join(w.Home, "output") }

// output collects a command's standard output: in memory while it fits in a reply, and then in a file.
type output struct {
	dir, prefix string      // of the file
	onFailure   func(error) // called with errOutputRefused if Write fails

	size   int64
	memory bytes.Buffer
	file   *os.File
	tail   []byte // the last maxExcerpt bytes
	cut    string // why the output is incomplete, or ""
}

func (o *output) Write(p []byte) (int, error) {
	if o.file == nil && o.memory.Len()+len(p) <= wire.MaxPlainBody {
		o.count(p)
		return o.memory.Write(p)
	}
	n, err := 0, o.checkSpace()
	if err == nil {
		err = o.moveToFile()
	}
	if err == nil {
		n, err = o.file.Write(p[:min(int64(len(p)), maxOutput-o.size)])
		o.count(p[:n])
	}
	switch {
	case err != nil:
		o.cut = "the rest could not be saved (" + err.Error() + ")"
	case n < len(p):
		o.cut = "it reached the limit of " + display.Size(maxOutput)
	default:
		return n, nil
	}
	o.onFailure(errOutputRefused)
	return n, errOutputRefused
}

// count adds accepted output to the size and the tail.
func (o *output) count(p []byte) {
	o.size += int64(len(p))
	o.tail = lastBytes(append(o.tail, lastBytes(p)...))
}

func lastBytes(p []byte) []byte { return p[max(0, len(p)-maxExcerpt):] }

// excerpt returns the end of the output as valid text, without its last line feed.
func (o *output) excerpt() string {
	return strings.TrimSuffix(strings.ToValidUTF8(string(o.tail), "\uFFFD"), "\n")
}

// checkSpace fails if the file should not grow: it may take half of the free disk space, and none of minFree.
func (o *output) checkSpace() error {
	free, err := safefile.Free(filepath.Dir(o.dir))
	if err == nil && free+maxHostReserve < max(minFree, o.size) {
		return errors.New("too little free disk space")
	}
	return err
}

// moveToFile creates the file unless it exists, and moves the output that is in memory there.
func (o *output) moveToFile() (err error) {
	if o.file == nil {
		if err := safefile.MkdirAll(o.dir, 0o700); err != nil {
			return err
		}
		if o.file, err = safefile.CreateTemp(o.dir, o.prefix+"-*.out"); err != nil {
			return err
		}
	}
	_, err = o.memory.WriteTo(o.file)
	return err
}

// text returns the body of a reply with the output, after failure unless that is empty. If the
// output cannot be in a reply, it instead returns the problem, as the predicate of a sentence.
func (o *output) text(failure string) (body, problem string) {
	body = o.memory.String()
	if failure != "" {
		body = failure + "\n" + body
	}
	switch {
	case o.cut != "":
		return "", "is incomplete, because " + o.cut
	case o.file != nil || len(body) > wire.MaxPlainBody:
		return "", fmt.Sprintf("is too long for a reply, which holds %d bytes", wire.MaxPlainBody)
	case !utf8.ValidString(body):
		return "", "is not UTF-8 text"
	}
	return body, ""
}

// keep makes the output durable, and returns the path of its file.
func (o *output) keep() (path string, err error) {
	if o.file == nil {
		err = o.checkSpace()
	}
	if err == nil {
		err = o.moveToFile()
	}
	if err != nil {
		return "", errors.Join(err, o.discard())
	}
	return o.file.Name(), errors.Join(o.file.Sync(), o.file.Close(), safefile.Sync(o.dir), safefile.Sync(filepath.Dir(o.dir)))
}

// discard removes the file, if there is one.
func (o *output) discard() error {
	if o.file == nil {
		return nil
	}
	return errors.Join(o.file.Close(), os.Remove(o.file.Name()))
}
