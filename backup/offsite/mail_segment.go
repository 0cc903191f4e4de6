package offsite

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file has the stored format of a segment of waiting mail. The package comment explains its name.

const (
	mailContext = "agentmbx off-site mail v1\n"
	maxSegment  = maxRecord
)

// The kinds of segment. A merge reads them in this order, which is also that of their names.
const (
	partBase = "base" // mail that was waiting when the generation began
	partEnd  = "end"  // has no mail; the base is complete, so the generation replaces earlier ones
	partNew  = "new"  // later mail
)

// neverExpires stands for the expiry time of mail that has none.
var neverExpires = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

var segmentName = lazyregexp.New(`^(\d{9})-(` + partBase + `|` + partEnd + `|` + partNew + `)-(\d{1,15})$`)

// segment is one object of a generation.
type segment struct {
	n    int64 // from 1, without gaps, across all parts
	part string
	// expires is when the last of its mail expires. In partEnd, that covers the earlier segments.
	expires time.Time
	listed  object
}

func (s segment) objectName() string {
	return fmt.Sprintf("%09d-%s-%d", s.n, s.part, max(s.expires.UnixMilli(), 0))
}

func parseSegmentName(name string) (s segment, ok bool) {
	m := segmentName().FindStringSubmatch(name)
	if m == nil {
		return s, false
	}
	s.n, _ = strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
	expires, _ := strconv.ParseInt(m[3], 10, 64)
	s.part, s.expires = m[2], time.UnixMilli(expires).UTC()
	return s, s.n > 0
}

// segmentHeader is the signed start of a segment. A NUL byte and the payload follow it. The payload
// has a line of JSON and the wire bytes for each item, compressed with gzip. If backups are
// encrypted, the payload is then encrypted with age.
type segmentHeader struct {
	V         int            `json:"v"`    // 1
	Name      string         `json:"name"` // of the generation and the segment
	RelayKey  wire.PublicKey `json:"relay_pubkey"`
	Encrypted bool           `json:"encrypted"`
	SHA256    []byte         `json:"sha256"`             // of the payload
	Replaces  Segments       `json:"replaces,omitempty"` // only in partEnd
	Through   time.Time      `json:"through,omitzero"`   // see MailWriter.Through
	Base      []messageMark  `json:"base,omitempty"`     // only in the first segment; see mail_coverage.go
	// Gap is set in an empty segment that marks a full bucket. The segments from this number up to the marker may be absent.
	Gap int64 `json:"gap,omitempty"`
}

// segmentItem describes an item in a payload. It has no seq, because a merge assigns a new one.
type segmentItem struct {
	Target     wire.PublicKey `json:"target"`
	Sender     wire.PublicKey `json:"sender"`
	SenderHost string         `json:"sender_host"`
	Kind       string         `json:"kind"`
	ID         string         `json:"id"`
	Size       int            `json:"size"`
	AcceptedAt time.Time      `json:"accepted_at"`
	ExpiresAt  time.Time      `json:"expires_at,omitzero"`
	Held       bool           `json:"held,omitempty"`
}

// sealSegment returns the object for items. It sets V, RelayKey, Encrypted and SHA256 in h.
func sealSegment(key wire.PrivateKey, h segmentHeader, items []store.Item, to []age.Recipient) (_ []byte, err error) {
	var payload bytes.Buffer
	h.V, h.RelayKey, h.Encrypted = 1, key.Public(), len(to) > 0 && len(items) > 0
	if h.Encrypted {
		var sealed io.WriteCloser
		if sealed, err = age.Encrypt(&payload, to...); err == nil {
			err = errors.Join(encodeItems(sealed, items), sealed.Close())
		}
	} else {
		err = encodeItems(&payload, items)
	}
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(payload.Bytes())
	h.SHA256 = sum[:]
	header, err := signDocument(key, mailContext, h)
	return bytes.Join([][]byte{header, payload.Bytes()}, []byte{0}), err
}

func encodeItems(w io.Writer, items []store.Item) error {
	z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	lines := json.NewEncoder(z)
	for _, it := range items {
		if err := lines.Encode(segmentItem{it.Target, it.Sender, it.SenderHost, it.Kind, it.ID, len(it.Wire), it.AcceptedAt, it.ExpiresAt, it.Held}); err != nil {
			return err
		}
		if _, err := z.Write(it.Wire); err != nil {
			return err
		}
	}
	return z.Close()
}

var errUnknownFormat = errors.New("it has a format that this version cannot read")

// openSegment checks the object that is stored under name, and returns its header and its items.
func (f *Folder) openSegment(name string, body []byte, ids []age.Identity) (segmentHeader, []store.Item, error) {
	header, payload, _ := bytes.Cut(body, []byte{0})
	h, err := f.parseSigned[segmentHeader](mailContext, header)
	sum := sha256.Sum256(payload)
	var in io.Reader = bytes.NewReader(payload)
	switch {
	case err != nil || h.Name != name || !bytes.Equal(sum[:], h.SHA256):
		return h, nil, ErrMailDamaged
	case h.V != 1:
		return h, nil, errUnknownFormat
	case h.Encrypted && len(ids) == 0:
		return h, nil, backup.ErrEncrypted
	case h.Encrypted:
		if in, err = age.Decrypt(in, ids...); err != nil {
			return h, nil, otherIdentityError{}
		}
	}
	if in, err = gzip.NewReader(in); err != nil {
		return h, nil, errUnknownFormat
	}
	plain, err := io.ReadAll(in)
	if err != nil {
		return h, nil, errUnknownFormat
	}
	items, err := decodeItems(plain)
	return h, items, err
}

func decodeItems(rest []byte) (items []store.Item, err error) {
	for len(rest) > 0 {
		var m segmentItem
		line, after, _ := bytes.Cut(rest, []byte{'\n'})
		if json.Unmarshal(line, &m) != nil || m.Size <= 0 || m.Size > len(after) {
			return nil, errUnknownFormat
		}
		body := after[:m.Size:m.Size]
		items = append(items, store.Item{Target: m.Target, Sender: m.Sender, SenderHost: m.SenderHost, Kind: m.Kind, ID: m.ID,
			Hash: wire.Hash(body), Size: int64(m.Size), AcceptedAt: m.AcceptedAt, ExpiresAt: m.ExpiresAt, Held: m.Held, Wire: body})
		rest = after[m.Size:]
	}
	return items, nil
}
