package service

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// cursor is a position in a list. It holds a row's sort key instead of an offset, so that
// pages neither skip nor repeat rows when others are added or removed.
type cursor struct {
	List string         `json:"l"` // identifies the list and its sort order
	Key  wire.PublicKey `json:"k,omitzero"`
	N    int64          `json:"n,omitempty"` // a seq, an ID or another sort value
	At   int64          `json:"t,omitempty"` // a time, in milliseconds
	Name string         `json:"s,omitempty"`
	To   wire.PublicKey `json:"to,omitzero"` // the target, if Key is a sender
}

// maxCursor exceeds the length of any cursor that this package returns.
const maxCursor = 2048

// maxUnixMilli is the last millisecond of the year 9999.
const maxUnixMilli = 253402300799999

// String encodes the cursor for clients.
func (c cursor) String() string {
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // these field types always marshal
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
		c.N < 0 || c.At < 0 || c.At > maxUnixMilli || !slices.Contains(lists, c.List) {
		return cursor{}, errBadCursor
	}
	return c, nil
}

var errBadCursor = fmt.Errorf("%w: after must be the cursor from an earlier page of the same list, in the same sort order", errkind.ErrBadRequest)

// atStart reports whether c is the zero cursor, which precedes every row.
func (c cursor) atStart() bool { return c.List == "" }

func (c cursor) timestamp() time.Time { return time.UnixMilli(c.At).UTC() }

// resumeAfter returns row, which has the sort keys from c, or nil if c is at the start.
func (c cursor) resumeAfter[R any](row R) *R {
	if c.atStart() {
		return nil
	}
	return &row
}

// readLists validates paging, whose cursor must belong to one of lists, and lets read fill
// the page from one snapshot.
func (l *Local) readLists[T any](ctx context.Context, paging admin.Paging, lists []string, read func(snap *snapshot, p *pager[T], at cursor) error) (admin.Page[T], error) {
	if paging.Limit < 1 || paging.Limit > admin.MaxPage {
		return admin.Page[T]{}, fmt.Errorf("%w: limit must be 1 to %d", errkind.ErrBadRequest, admin.MaxPage)
	}
	at, err := parseCursor(paging.After, lists...)
	if err != nil {
		return admin.Page[T]{}, err
	}
	p := newPager[T](ctx, paging)
	err = l.view(ctx, func(snap *snapshot) error { return read(snap, p, at) })
	return p.page, err
}

// readList is readLists for a page that comes from a single list.
func (l *Local) readList[R, T any](ctx context.Context, paging admin.Paging, list string, source func(snap *snapshot) rowSource[R, T]) (admin.Page[T], error) {
	return l.readLists(ctx, paging, []string{list}, func(snap *snapshot, p *pager[T], at cursor) error { return p.fillPage(at, source(snap)) })
}

// maxText is the longest text to search for, in bytes.
const maxText = 200

func checkText(what, text string) error {
	if len(text) > maxText || !utf8.ValidString(text) {
		return fmt.Errorf("%w: %s must be at most %d bytes of UTF-8", errkind.ErrBadRequest, what, maxText)
	}
	return nil
}

// searchText is a case-insensitive search term. When matching fingerprints, it also ignores
// separators between the digits.
type searchText struct{ text, digits string }

func newSearchText(text string) searchText {
	s := searchText{text: strings.ToLower(text)}
	digits := strings.NewReplacer("-", "", ":", "", " ", "").Replace(s.text)
	if digits != "" && strings.Trim(digits, "0123456789abcdef") == "" {
		s.digits = digits
	}
	return s
}

// matchesAny reports whether the search text occurs in the fingerprint fp or in one of
// texts. An empty search text matches everything.
func (s searchText) matchesAny(fp string, texts ...string) bool {
	if s.text == "" || slices.ContainsFunc(texts, func(t string) bool { return strings.Contains(strings.ToLower(t), s.text) }) {
		return true
	}
	return s.digits != "" && strings.Contains(strings.ReplaceAll(fp, "-", ""), s.digits)
}

// pager fills one page from one or more consecutive lists in the store.
type pager[T any] struct {
	ctx         context.Context
	limit       int
	maxExamined int64 // the most rows to examine for one page
	page        admin.Page[T]
}

func newPager[T any](ctx context.Context, p admin.Paging) *pager[T] {
	return &pager[T]{ctx: ctx, limit: p.Limit, maxExamined: admin.MaxExamined, page: admin.Page[T]{Items: []T{}}}
}

// isFull reports whether the page has reached its limit of items or of examined rows.
func (p *pager[T]) isFull() bool {
	return len(p.page.Items) >= p.limit || p.page.Looked >= p.maxExamined
}

// rowBatch is the most rows that are read from the store at a time.
const rowBatch = 500

// rowSource describes how to read a list from the store and convert its rows.
type rowSource[R, T any] struct {
	// read calls each for the rows after a cursor.
	read func(after cursor, each func(R) bool) error
	// render converts a row to a page item. ok is false if the filter excludes the row.
	render   func(R) (v T, ok bool, err error)
	cursorOf func(R) cursor
	more     bool // another list follows this one
	// prefetch, if set, combines the round trips that render will make for a batch.
	prefetch func([]R)
}

// fillPage adds the rows that follow after to the page, until the page is full or the list
// ends. It reads each batch completely before rendering it, so that no statement runs while
// another's rows are open.
func (p *pager[T]) fillPage[R any](after cursor, source rowSource[R, T]) error {
	for {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		n := rowBatch
		if p.page.Looked == 0 {
			n = min(n, p.limit) // enough unless a filter drops rows
		}
		n = int(min(int64(n), p.maxExamined-p.page.Looked))
		read, more, err := readBatch(n, func(each func(R) bool) error { return source.read(after, each) })
		if err != nil {
			return err
		}
		if source.prefetch != nil {
			source.prefetch(read)
		}
		for i, r := range read {
			item, ok, err := source.render(r)
			if err != nil {
				return err
			}
			p.page.Looked++
			if ok {
				p.page.Items = append(p.page.Items, item)
			}
			if p.isFull() {
				if more || source.more || i+1 < len(read) {
					p.page.Next = source.cursorOf(r).String()
				}
				return nil
			}
		}
		if !more {
			return nil
		}
		after = source.cursorOf(read[len(read)-1])
	}
}

// fillWindow is fillPage for a source that the store filters. The store examines about p.maxExamined rows
// for one page: source must stop at end, which is the zero cursor if the list has fewer.
func (p *pager[T]) fillWindow[R any](after, end cursor, source rowSource[R, T]) error {
	source.more = !end.atStart()
	if err := p.fillPage(after, source); err != nil {
		return err
	}
	if source.more && !p.isFull() {
		p.page.Next, p.page.Looked = end.String(), p.maxExamined
	}
	return nil
}

// windowEnd returns end, or the zero cursor if err says that the list is shorter than the window.
func windowEnd(end cursor, err error) (cursor, error) {
	if errors.Is(err, store.ErrNotFound) {
		return cursor{}, nil
	}
	return end, err
}

// readBatch reads up to n rows and reports whether there are more.
func readBatch[R any](n int, read func(each func(R) bool) error) (list []R, more bool, err error) {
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
		follows := after == nil || compare(item, *after) > 0
		if follows && !each(item) {
			return
		}
	}
}
