package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
)

// MailWriter uploads the segments of one generation of waiting mail. It claims no number and raises no
// beat, because the generation's name is its writer's own. It is not safe for concurrent use.
//
// Each segment is first added and then flushed. Between the two, the store must record [MailWriter.Last].
type MailWriter struct {
	// Through is stored in the next segment. Once that is uploaded, the bucket must have all the waiting
	// messages from before this time. It may be zero.
	Through time.Time

	folder     *Folder
	name       string
	recipients []age.Recipient
	expected   newestMessages // of the base, until the first segment has named them

	last    segment
	pending []byte    // the object of last, until it is uploaded
	expires time.Time // of all its mail

	gapReserved, gapMarked int64 // the number of the last gap marker that was reserved, and that was uploaded
}

// NewMailWriter begins a generation that sorts after those in has. The Member must have checked in
// since its process started, or a copy of a store would write as the original.
func (f *Folder) NewMailWriter(ctx context.Context, storeCreated, now time.Time, has Segments, to []age.Recipient) (*MailWriter, error) {
	state, _, err := f.member.Load(ctx)
	if err != nil {
		return nil, err
	}
	number := now.UnixMilli()
	for name := range has {
		g, _ := parseGenerationName(name)
		number = max(number, g.number+1)
	}
	name := fmt.Sprintf("%015d-%d-%s", number, max(storeCreated.UnixMilli(), 0), parseMembership(state).ID)
	if _, ok := parseGenerationName(name); !ok {
		return nil, fmt.Errorf("copy waiting mail to %s: the store is not a writer of the bucket yet", f.mailAt())
	}
	return &MailWriter{folder: f, name: name, recipients: to}, nil
}

// Last returns the name of the generation, and the number of the segment that was added last, or 0.
func (w *MailWriter) Last() (generation string, n int64) { return w.name, w.last.n }

// Pending reports whether a segment has been added and not flushed.
func (w *MailWriter) Pending() bool { return w.pending != nil }

// Add prepares a segment of items. Set base if they were waiting when the generation began.
func (w *MailWriter) Add(items []store.Item, base bool) error {
	s := segment{part: partNew}
	if base {
		s.part = partBase
	}
	for _, it := range items {
		if it.ExpiresAt.IsZero() {
			it.ExpiresAt = neverExpires
		}
		s.expires = later(s.expires, it.ExpiresAt)
	}
	return w.prepare(s, items, nil)
}

// EndBase prepares the segment which says that the generation has all the waiting mail of the replaced ones.
func (w *MailWriter) EndBase(replaced Segments) error {
	return w.prepare(segment{part: partEnd, expires: w.expires}, nil, replaced)
}

func (w *MailWriter) prepare(s segment, items []store.Item, replaced Segments) error {
	if w.Pending() {
		return errors.New("the previous segment of waiting mail was not uploaded")
	}
	s.n = w.last.n + 1
	header := segmentHeader{Name: w.name + "/" + s.objectName(), Replaces: replaced, Through: w.Through, Base: w.expected.marks()}
	body, err := sealSegment(w.folder.signer, header, items, w.recipients)
	if err != nil {
		return fmt.Errorf("encode waiting mail: %w", err)
	}
	w.last, w.pending, w.expires = s, body, later(w.expires, s.expires)
	w.expected = nil
	return nil
}

// Flush uploads the pending segment. After an error, call it again: it sends the same bytes under the
// same name, so the numbers have no gap, and an upload that arrives late changes nothing.
func (w *MailWriter) Flush(ctx context.Context) error {
	err := w.folder.putSegment(ctx, w.name, w.last, w.pending)
	if err == nil { // no other segment can take a reserved number
		err = w.MarkGap(ctx)
	}
	if err == nil {
		w.pending, w.last.n = nil, max(w.last.n, w.gapMarked)
	}
	return err
}

// ReserveGap reserves the number after the pending segment for [MailWriter.MarkGap]. The store must record it first.
func (w *MailWriter) ReserveGap() (n int64) {
	w.gapReserved = w.last.n + 1
	return w.gapReserved
}

// MarkGap uploads an empty segment with the reserved number, which a nearly full bucket may still accept. Until the
// pending one arrives, a recovery then finds a gap and reports the loss.
func (w *MailWriter) MarkGap(ctx context.Context) error {
	if w.gapMarked == w.gapReserved {
		return nil
	}
	if err := w.folder.putGapMarker(ctx, w.name, segment{n: w.gapReserved, part: partNew, expires: w.expires}, w.last.n); err != nil {
		return err
	}
	w.gapMarked = w.gapReserved
	return nil
}

// putGapMarker uploads s without mail, and with the given value of segmentHeader.Gap.
func (f *Folder) putGapMarker(ctx context.Context, generation string, s segment, gap int64) error {
	body, err := sealSegment(f.signer, segmentHeader{Name: generation + "/" + s.objectName(), Gap: gap}, nil, nil)
	if err != nil {
		return fmt.Errorf("encode an empty segment: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return f.putSegment(ctx, generation, s, body)
}

// putSegment also succeeds if an earlier attempt has arrived, and the bucket refuses to overwrite it.
func (f *Folder) putSegment(ctx context.Context, generation string, s segment, body []byte) error {
	at := f.mailAt().join(generation).join(s.objectName())
	err := f.client.putBytes(ctx, at, body)
	if errors.Is(err, ErrRejected) {
		if stored, readErr := f.client.getSmall(ctx, at, int64(len(body))); readErr == nil && bytes.Equal(stored, body) {
			return nil
		}
	}
	return err
}
