package offsite

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
)

const (
	maxResponse = 64 << 10 // bytes of anything but an object or a listing

	pageEntries    = 1000 // requested; a listing of uploads gets the server's default
	maxPageEntries = 11_000
	maxPageBytes   = 4 << 20 // fits the longest keys
	maxPageTags    = 250_000 // tags and attributes
	maxPageDepth   = 16

	maxListPages   = 2000
	maxListEntries = 200_000 // over ten years of hourly backups that are never pruned
	maxListBytes   = 64 << 20

	largeDocument = 512 << 10 // see reserveRead
)

var (
	errLargeResponse = errors.New("the response is too large; check AWS_ENDPOINT_URL")
	errRepeatedPage  = errors.New("the server repeats a page")
	errLongListing   = fmt.Errorf("the listing exceeds %d entries, %d pages or %d MiB; expire old objects with a lifecycle rule", maxListEntries, maxListPages, maxListBytes>>20)
)

type (
	listingKey     struct{}
	objectLimitKey struct{}
)

// withListing returns the context for the requests of one listing.
func withListing(ctx context.Context) context.Context {
	return context.WithValue(ctx, listingKey{}, &listing{pages: map[[sha256.Size]byte]bool{}})
}

// withObjectLimit returns the context for a download of at most limit bytes.
func withObjectLimit(ctx context.Context, limit int64) context.Context {
	return context.WithValue(ctx, objectLimitKey{}, limit)
}

// limitedTransport limits responses below the S3 library, which reads bodies to their end
// and follows any number of pages.
type limitedTransport struct{ next http.RoundTripper }

func (t limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	isResult := res.StatusCode/100 == 2 && !r.URL.Query().Has("location")
	if limit, ok := r.Context().Value(objectLimitKey{}).(int64); ok && isResult {
		res.Body = http.MaxBytesReader(nil, res.Body, limit)
		return res, nil
	}
	defer res.Body.Close()
	var body []byte
	if list, ok := r.Context().Value(listingKey{}).(*listing); ok && isResult {
		body, err = list.readPage(res.Body)
	} else if body, err = io.ReadAll(io.LimitReader(res.Body, maxResponse+1)); len(body) > maxResponse && isResult {
		err = errLargeResponse // a long error page is only cut, to keep its status
	}
	// The body returns the error, because the library would retry one from RoundTrip.
	res.Body = io.NopCloser(&sourceReader{bytes.NewReader(body), err})
	return res, nil
}

// listing counts what the pages of one listing have held so far.
type listing struct {
	pages          map[[sha256.Size]byte]bool
	entries, bytes int
}

func (l *listing) readPage(r io.Reader) ([]byte, error) {
	page, err := io.ReadAll(io.LimitReader(r, maxPageBytes+1))
	if err != nil {
		return nil, err
	}
	entries, err := countEntries(page)
	sum := sha256.Sum256(page)
	l.entries, l.bytes = l.entries+entries, l.bytes+len(page)
	switch {
	case l.pages[sum]:
		return nil, errRepeatedPage
	case len(l.pages) == maxListPages || l.entries > maxListEntries || l.bytes > maxListBytes:
		return nil, errLongListing
	}
	l.pages[sum] = true
	return page, err
}

// countEntries counts the children of a page's root element, and checks the page's limits.
// The library allocates several hundred bytes for each child, even an empty one.
func countEntries(page []byte) (n int, err error) {
	if len(page) > maxPageBytes || bytes.Count(page, []byte("<"))+bytes.Count(page, []byte("=")) > maxPageTags {
		return 0, errLargeResponse
	}
	d := xml.NewDecoder(bytes.NewReader(page))
	for depth := 0; n <= maxPageEntries && depth <= maxPageDepth; {
		token, err := d.RawToken()
		if err != nil {
			return 0, fmt.Errorf("the response is not a complete listing: %w", err)
		}
		switch token.(type) {
		case xml.StartElement:
			depth++
			if depth == 2 {
				n++
			}
		case xml.EndElement:
			depth--
			if depth == 0 {
				return n, nil
			}
		}
	}
	return 0, errLargeResponse
}

// reserveRead lets only one large document be read at a time, because checking its
// signature takes several times its size in memory.
func (c *Client) reserveRead(ctx context.Context, size int64) (release func()) {
	if size <= largeDocument || c.largeReads.Acquire(ctx, 1) != nil { // the read reports that ctx is done
		return func() {}
	}
	return func() { c.largeReads.Release(1) }
}

// documentLimit returns how much to read of a document with the listed size. It may have been
// overwritten since.
func documentLimit(listed int64) int64 { return min(max(listed, 0), maxRecord) + maxWriter }
