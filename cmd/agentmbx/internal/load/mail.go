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
	start  uint64 // in Unix milliseconds
	salt   string // the middle of every ID
	last   atomic.Uint64
}

type template struct {
	wire []byte
	ids  []int // offsets of the ID in wire
}

// An ID has a timestamp, the salt and the item's number, in this many characters each.
const (
	timeLen = 10
	saltLen = 6
	tailLen = 10
)

// NewMail returns a generator of items from one host to another, with plain bytes of text each.
func NewMail(from, to *Host, plain int) (*Mail, error) {
	const different = 16
	m := &Mail{start: uint64(time.Now().UnixMilli()), salt: wire.NewID(time.Now())[timeLen:][:saltLen]}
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

func base32Digits(n uint64, length int) string {
	digits := make([]byte, length)
	for i := length - 1; i >= 0; i, n = i-1, n/32 {
		digits[i] = crockford[n%32]
	}
	return string(digits)
}

// idOf returns the ID of an item. Each has its own timestamp, as real mail usually does,
// because a store handles many IDs with the same one differently.
func (m *Mail) idOf(number uint64) string {
	return base32Digits(m.start+number, timeLen) + m.salt + base32Digits(number, tailLen)
}

// Next returns a new, unique item. Numbers start at 1.
func (m *Mail) Next() (number uint64, id string, w []byte) {
	number = m.last.Add(1)
	id = m.idOf(number)
	t := &m.sealed[number%uint64(len(m.sealed))]
	w = bytes.Clone(t.wire)
	for _, at := range t.ids {
		copy(w[at:], id)
	}
	return number, id, w
}

// parseID returns the number in an item's ID, or false if Next never returned that ID.
func (m *Mail) parseID(id string) (uint64, bool) {
	if len(id) != timeLen+saltLen+tailLen {
		return 0, false
	}
	n, tail := uint64(0), id[timeLen+saltLen:]
	for i := range len(tail) {
		d := strings.IndexByte(crockford, tail[i])
		if d < 0 {
			return 0, false
		}
		n = n*32 + uint64(d)
	}
	return n, n >= 1 && n <= m.last.Load() && id == m.idOf(n)
}
