package admin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// cursor is a place in a list: where a row stands in the list's order. It names no
// number of rows, so that pages neither skip nor repeat a row when others come and
// go between them.
type cursor struct {
	List string         `json:"l"` // which list, in which order
	Key  wire.PublicKey `json:"k,omitzero"`
	N    int64          `json:"n,omitempty"` // a seq, an id, or what the list is sorted by
	At   int64          `json:"t,omitempty"` // a time, in milliseconds
	Name string         `json:"s,omitempty"`
}

// maxCursor is longer than any that we give.
const maxCursor = 2048

// lastTime is the last millisecond of the year 9999.
const lastTime = 253402300799999

// String is the cursor as it travels.
func (c cursor) String() string {
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // strings, numbers and a key
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// parseCursor decodes a cursor of one of the given lists; "" is the zero cursor. It accepts
// only the exact spelling that String produces.
func parseCursor(text string, lists ...string) (c cursor, err error) {
	if text == "" {
		return c, nil
	}
	if len(text) > maxCursor {
		return c, errBadCursor
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(b, &c) != nil || c.String() != text ||
		c.N < 0 || c.At < 0 || c.At > lastTime || !slices.Contains(lists, c.List) {
		return cursor{}, errBadCursor
	}
	return c, nil
}

var errBadCursor = fmt.Errorf("%w: after must be the cursor from an earlier page of the same list, in the same sort order", ErrBadRequest)

// atStart reports whether c is the zero cursor, which precedes every row.
func (c cursor) atStart() bool { return c.List == "" }

func (c cursor) time() time.Time { return time.UnixMilli(c.At).UTC() }

// resumeAfter returns row, which has the sort keys from c, or nil if c is at the start.
func resumeAfter[R any](c cursor, row R) *R {
	if c.atStart() {
		return nil
	}
	return &row
}

// readLists validates paging, whose cursor must belong to one of lists, and lets read fill
// the page from one snapshot.
func readLists[T any](ctx context.Context, l *Local, paging Paging, lists []string, read func(v *look, p *pager[T], at cursor) error) (Page[T], error) {
	if paging.Limit < 1 || paging.Limit > MaxPage {
		return Page[T]{}, fmt.Errorf("%w: limit must be 1 to %d", ErrBadRequest, MaxPage)
	}
	at, err := parseCursor(paging.After, lists...)
	if err != nil {
		return Page[T]{}, err
	}
	p := newPager[T](ctx, paging)
	err = l.look(ctx, func(v *look) error { return read(v, p, at) })
	return p.page, err
}

// readList is readLists for a page that comes from a single list.
func readList[R, T any](ctx context.Context, l *Local, paging Paging, list string, source func(v *look) rows[R, T]) (Page[T], error) {
	return readLists(ctx, l, paging, []string{list}, func(v *look, p *pager[T], at cursor) error { return fill(p, at, source(v)) })
}

// maxText is the longest text to search for, in bytes.
const maxText = 200

// checkText looks at a text to search for.
func checkText(what, text string) error {
	if len(text) > maxText || !utf8.ValidString(text) {
		return fmt.Errorf("%w: %s must be at most %d bytes of UTF-8", ErrBadRequest, what, maxText)
	}
	return nil
}

// needle is a text that is searched for without case, and in fingerprints also
// without what people put between the digits.
type needle struct{ text, digits string }

func newNeedle(text string) needle {
	n := needle{text: strings.ToLower(text)}
	digits := strings.NewReplacer("-", "", ":", "", " ", "").Replace(n.text)
	if digits != "" && strings.Trim(digits, "0123456789abcdef") == "" {
		n.digits = digits
	}
	return n
}

// in reports whether the text is part of one of these, or of a fingerprint; "" is
// part of everything.
func (n needle) in(fp string, texts ...string) bool {
	if n.text == "" {
		return true
	}
	for _, t := range texts {
		if strings.Contains(strings.ToLower(t), n.text) {
			return true
		}
	}
	return n.digits != "" && strings.Contains(strings.ReplaceAll(fp, "-", ""), n.digits)
}

// pager fills one page, from one list of the store or from several that follow
// each other.
type pager[T any] struct {
	ctx   context.Context
	limit int
	most  int64 // rows to look at
	page  Page[T]
}

func newPager[T any](ctx context.Context, p Paging) *pager[T] {
	return &pager[T]{ctx: ctx, limit: p.Limit, most: MaxLook, page: Page[T]{Items: []T{}}}
}

// over reports whether no more rows are to be looked at.
func (p *pager[T]) over() bool { return len(p.page.Items) >= p.limit || p.page.Looked >= p.most }

// lookAhead is the most rows that are read from the store at a time.
const lookAhead = 500

// rows is a list of the store, and how its rows are shown.
type rows[R, T any] struct {
	// read calls each for the rows after a cursor.
	read func(after cursor, each func(R) bool) error
	// show makes of a row what is shown. ok is false for one that was not asked for.
	show func(R) (v T, ok bool, err error)
	mark func(R) cursor
	more bool // something follows this list
}

// fill goes on with the page, from the row after one, until it is over or the list
// ends. Rows are read first and shown then: no statement runs while another one
// is read from.
func fill[R, T any](p *pager[T], after cursor, l rows[R, T]) error {
	for {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		n := lookAhead
		if p.page.Looked == 0 {
			n = min(n, p.limit) // without a filter that is all
		}
		n = int(min(int64(n), p.most-p.page.Looked))
		read, more, err := take(n, func(each func(R) bool) error { return l.read(after, each) })
		if err != nil {
			return err
		}
		for i, r := range read {
			v, ok, err := l.show(r)
			if err != nil {
				return err
			}
			p.page.Looked++
			if ok {
				p.page.Items = append(p.page.Items, v)
			}
			if p.over() {
				if more || l.more || i+1 < len(read) {
					p.page.Next = l.mark(r).String()
				}
				return nil
			}
		}
		if !more {
			return nil
		}
		after = l.mark(read[len(read)-1])
	}
}

// take reads up to n rows of a list, and tells whether there are more.
func take[R any](n int, read func(each func(R) bool) error) (list []R, more bool, err error) {
	err = read(func(r R) bool {
		if len(list) == n {
			more = true
			return false
		}
		list = append(list, r)
		return true
	})
	return list, more, err
}

// eachAfter calls each for the items of a sorted list that follow after, or for all if
// after is nil, until each returns false.
func eachAfter[T any](list []T, after *T, compare func(a, b T) int, each func(T) bool) {
	for _, item := range list {
		if (after == nil || compare(item, *after) > 0) && !each(item) {
			return
		}
	}
}
