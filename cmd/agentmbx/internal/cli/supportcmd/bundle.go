package supportcmd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// bundle is the archive's contents, and the command's JSON output.
type bundle struct {
	File  string `json:"file"`
	Parts []part `json:"contents"`
}

// part is a file of the archive, unless Error says why it is missing.
type part struct {
	Name  string `json:"name"`
	About string `json:"about,omitempty"`
	Bytes int    `json:"bytes"`
	Error string `json:"error,omitempty"`

	data []byte
}

// pastedSecret matches the secrets that have a recognisable form. The relay never reports
// one, but an operator may have pasted one into a reason.
var pastedSecret = lazyregexp.New(`(?i)(` + admin.TokenPrefix + `|` + wire.InvitePrefix + `|` + wire.LinkPrefix + `|AGE-SECRET-KEY-)[\w-]{16,}`)

func (b *bundle) add(name, about string, data []byte, err error) {
	const mask = "********"
	p := part{Name: name, About: about}
	if err != nil {
		p.Error = pastedSecret().ReplaceAllString(err.Error(), mask)
	} else {
		p.data = pastedSecret().ReplaceAll(data, []byte(mask))
		p.Bytes = len(p.data)
	}
	b.Parts = append(b.Parts, p)
}

func (b *bundle) addJSON(name, about string, value any, err error) {
	var data []byte
	if err == nil {
		data, err = json.MarshalIndent(value, "", "  ")
	}
	b.add(name, about, append(data, '\n'), err)
}

// listing describes each part in one line.
func (b *bundle) listing() string {
	var text strings.Builder
	for _, p := range b.Parts {
		size, about := display.Size(int64(p.Bytes)), p.About
		if p.Error != "" {
			size, about = "missing", display.Line(p.Error)
		}
		fmt.Fprintf(&text, "%-19s %8s  %s\n", p.Name, size, about)
	}
	return text.String()
}

// archive returns the listing and the parts as a compressed tar file.
func (b *bundle) archive(now time.Time) ([]byte, error) {
	var file bytes.Buffer
	compressed := gzip.NewWriter(&file)
	w := tar.NewWriter(compressed)
	for _, p := range append([]part{{Name: "contents.txt", data: []byte(b.listing())}}, b.Parts...) {
		if p.Error != "" {
			continue
		}
		if err := w.WriteHeader(&tar.Header{Name: "agentmbx-support/" + p.Name, Mode: 0o600, Size: int64(len(p.data)), ModTime: now.Truncate(time.Second)}); err != nil {
			return nil, err
		}
		if _, err := w.Write(p.data); err != nil {
			return nil, err
		}
	}
	err := errors.Join(w.Close(), compressed.Close())
	return file.Bytes(), err
}
