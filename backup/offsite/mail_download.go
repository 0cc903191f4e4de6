package offsite

import (
	"context"
	"iter"
)

const (
	// maxSegmentReads and readAhead limit the number and the bytes of the segments that are downloaded ahead of their use.
	maxSegmentReads = 128
	readAhead       = 8 << 20
)

// segmentDownload is a segment as it is stored. It may be much larger once it is opened.
type segmentDownload struct {
	segment
	body []byte
	err  error
}

func (f *Folder) downloadSegment(ctx context.Context, g generation, s segment) segmentDownload {
	body, err := f.client.readListed(ctx, f.mailAt().join(g.name), s.listed, maxSegment)
	return segmentDownload{s, body, err}
}

// downloadSegments returns the given segments of g, in order.
//
// Latency decides how long small segments take, so each success allows one more download at a time.
// That may be too many for the link or the server. A failure therefore counts only if it happens
// again with the usual number, and it lowers the limit.
func (f *Folder) downloadSegments(ctx context.Context, g generation, list []segment) iter.Seq[segmentDownload] {
	return func(yield func(segmentDownload) bool) {
		window := downloadWindow{folder: f, generation: g}
		defer window.stop()
		limit, ceiling := maxParallelReads, maxSegmentReads
		for len(list) > 0 {
			window.fill(ctx, list, limit)
			s := window.take()
			if s.err != nil && window.widest > maxParallelReads {
				limit, ceiling = maxParallelReads, max(window.widest/2, maxParallelReads)
				window.forgetFailures(list)
				continue
			}
			if s.err == nil {
				limit = min(limit+1, ceiling)
			}
			list = list[1:]
			if !yield(s) {
				return
			}
		}
	}
}

// downloadWindow has the downloads that were started and not yet taken.
type downloadWindow struct {
	folder     *Folder
	generation generation
	started    []startedDownload // of the first segments of the list
	bytes      int64
	widest     int // the most downloads that it has had
}

type startedDownload struct {
	result chan segmentDownload
	cancel context.CancelFunc
}

// fill starts the downloads of the first segments of list, as far as the limits allow, but at least one.
func (w *downloadWindow) fill(ctx context.Context, list []segment, limit int) {
	for len(w.started) < min(len(list), limit) {
		s := list[len(w.started)]
		if len(w.started) > 0 && w.bytes+s.listed.size > readAhead {
			break
		}
		ctx, cancel := context.WithCancel(ctx)
		result := make(chan segmentDownload, 1)
		go func() { result <- w.folder.downloadSegment(ctx, w.generation, s) }()
		w.started, w.bytes = append(w.started, startedDownload{result, cancel}), w.bytes+s.listed.size
	}
	w.widest = max(w.widest, len(w.started))
}

// take waits for the first download, and removes it.
func (w *downloadWindow) take() segmentDownload {
	first := w.started[0]
	defer first.cancel()
	s := <-first.result
	w.started, w.bytes = w.started[1:], w.bytes-s.listed.size
	return s
}

// stop cancels all downloads, and waits for them.
func (w *downloadWindow) stop() {
	for _, d := range w.started {
		d.cancel()
	}
	for len(w.started) > 0 {
		w.take()
	}
}

// forgetFailures empties the window, so that the first segments of list are downloaded again.
func (w *downloadWindow) forgetFailures(list []segment) {
	w.stop()
	dir := w.folder.mailAt().join(w.generation.name)
	for _, s := range list[:min(len(list), w.widest)] {
		w.folder.client.slowFailures.Delete(dir.join(s.listed.name)) // or readListed would return the same error
	}
	w.widest = 0
}
