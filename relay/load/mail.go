package load

import (
	"bytes"
	"strings"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Mail generates items of one size. Sealing takes longer than a relay needs to store an
// item, so Mail seals a few templates and gives each copy a new ID. That invalidates the
// envelope's signature, which a relay does not check. Mail is safe for concurrent use.
type Mail struct {
	sealed []template
	salt   string // the prefix of every ID
	last   atomic.Uint64
}

type template struct {
	wire []byte
	ids  []int // offsets of the ID in wire
}

const (
	saltLen = 16
	tailLen = 26 - saltLen // enough for 32^10 items
)

// NewMail returns a generator of items from one host to another, with plain bytes of text each.
func NewMail(from, to *Host, plain int) (*Mail, error) {
	const different = 16
	m := &Mail{salt: wire.NewID(time.Now())[:saltLen]}
	text := strings.Repeat("The build is green. ", plain/20+1)[:plain]
	for range different {
		now := time.Now()
		id := wire.NewID(now)
		w, err := wire.Seal(wire.Envelope{
			V: 3, ID: id, TS: wire.FormatTime(now), From: "builder@" + from.Name, To: []string{"reviewer@" + to.Name},
			Thread: id, Kind: "message", Subject: "Build ok", Body: text,
		}, to.Enc.Public(), from.Key, from.Name)
		if err != nil {
			return nil, err
		}
		t := template{wire: w}
		for at := 0; ; at += len(id) {
			i := bytes.Index(w[at:], []byte(id))
			if i < 0 {
				break
			}
			at += i
			t.ids = append(t.ids, at)
		}
		m.sealed = append(m.sealed, t)
	}
	return m, nil
}

// Size returns the wire size of an item, in bytes.
func (m *Mail) Size() int { return len(m.sealed[0].wire) }

const crockford = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"

// Next returns a new, unique item. Numbers start at 1.
func (m *Mail) Next() (number uint64, id string, w []byte) {
	number = m.last.Add(1)
	tail := []byte("0000000000")
	for i, n := tailLen-1, number; n > 0; i, n = i-1, n/32 {
		tail[i] = crockford[n%32]
	}
	id = m.salt + string(tail)
	t := &m.sealed[number%uint64(len(m.sealed))]
	w = bytes.Clone(t.wire)
	for _, at := range t.ids {
		copy(w[at:], id)
	}
	return number, id, w
}

// parseID returns the number in an item's ID, or false if Next never returned that ID.
func (m *Mail) parseID(id string) (uint64, bool) {
	tail, ok := strings.CutPrefix(id, m.salt)
	if !ok || len(tail) != tailLen {
		return 0, false
	}
	n := uint64(0)
	for i := range len(tail) {
		d := strings.IndexByte(crockford, tail[i])
		if d < 0 {
			return 0, false
		}
		n = n*32 + uint64(d)
	}
	return n, n >= 1 && n <= m.last.Load()
}
