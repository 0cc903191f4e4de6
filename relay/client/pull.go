package client

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/url"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits of a pull.
const (
	maxPull         = 10_000
	maxWait         = 25 * time.Second
	maxStream       = 15 * time.Minute
	maxItem         = 4 << 20             // wire bytes; the largest that any relay accepts
	maxItemEntry    = maxItem/3*4 + 4<<10 // the encoded size of such an item in a page
	maxItemOverhead = 2 << 10             // an item's encoded size without its wire bytes
	maxRaw          = 1 << 20             // bytes kept of invalid base64
)

// maxPageBytes returns the size limit for a page of up to limit items.
func maxPageBytes(limit int) int64 {
	return maxSmallResponse + min(int64(limit)*maxItemEntry, maxPageResponse+int64(limit)*maxItemOverhead)
}

// PageQuery selects one page of a queue.
type PageQuery struct {
	After int64 // return items with a larger sequence number
	Limit int   // maximum number of items; values below 1 mean 1
	// MaxBytes, if positive, limits the wire bytes in the page. The first item
	// is returned whatever its size. Older relays ignore the limit.
	MaxBytes int64
	Epoch    string        // if set, the relay refuses unless this is its current epoch
	Wait     time.Duration // how long to wait for a first item: whole seconds, at most 25

	// WatchInfo asks for Page.InfoTag, and ends the wait when that changes. Older relays ignore it.
	WatchInfo bool

	// The other fields require WatchInfo, and older relays ignore them too.

	// PeersTag, if not "", asks for Page.PeersTag, and ends the wait when that changes. It is the
	// last value that the caller knows.
	PeersTag string
	// JobsTag, if not "", asks for Page.JobsTag, and ends the wait when that is neither "" nor this value.
	JobsTag string
	// Stream lets the poll last this long, with a keep-alive after each Wait. The relay declines
	// if InfoTag or PeersTag is out of date.
	Stream  time.Duration
	InfoTag string
}

// Pull reads one page of the caller's queue.
//
// Items keep the order of the response. An item whose wire bytes are not valid base64 is
// returned with WireOK false, so that it does not block the rest. Any other fault in the
// page is ErrBadResponse.
func (c *Client) Pull(ctx context.Context, caller Caller, q PageQuery) (Page, error) {
	return c.PollPage(ctx, caller, q, func(bool) error { return nil })
}

// PollPage is like [Client.Pull], and calls onData for each keep-alive and when the page begins
// to arrive. If onData returns an error, the poll ends with it.
func (c *Client) PollPage(ctx context.Context, caller Caller, q PageQuery, onData func(keepAlive bool) error) (Page, error) {
	limit := max(1, min(q.Limit, maxPull))
	seconds := int(max(0, min(q.Wait, maxWait)) / time.Second)
	target := "/v2/relay/items?after=" + strconv.FormatInt(q.After, 10) + "&limit=" + strconv.Itoa(limit)
	if q.MaxBytes > 0 {
		target += "&max_bytes=" + strconv.FormatInt(min(q.MaxBytes, maxPageResponse), 10)
	}
	if q.Epoch != "" {
		target += "&epoch=" + url.QueryEscape(q.Epoch)
	}
	if seconds > 0 {
		target += "&wait=" + strconv.Itoa(seconds)
	}
	if q.WatchInfo {
		target += "&watch=info"
	}
	pull := request{
		operation: "pull", method: "GET", target: target, caller: &caller, wait: time.Duration(seconds) * time.Second,
		maxBytes: maxPageBytes(limit), onData: onData,
	}
	if q.PeersTag != "" {
		pull.target += "&peers_tag=" + url.QueryEscape(q.PeersTag)
	}
	if q.JobsTag != "" {
		pull.target += "&jobs_tag=" + url.QueryEscape(q.JobsTag)
	}
	if stream := int(min(q.Stream, maxStream) / time.Second); stream > seconds && seconds > 0 {
		pull.target += "&stream=" + strconv.Itoa(stream) + "&info_tag=" + url.QueryEscape(q.InfoTag)
		pull.keepAlives = stream/seconds + 1 // one read more finds the page
	}
	return c.fetch(ctx, pull, func(body []byte) (Page, error) { return parsePage(body, limit) })
}

func parsePage(body []byte, limit int) (Page, error) {
	a := struct {
		Epoch   *string        `json:"epoch"`
		HeadSeq *int64         `json:"head_seq"`
		Items   pageItems      `json:"items"`
		LastSeq *int64         `json:"last_seq"`
		More    *bool          `json:"more"`
		InfoTag jsontext.Value `json:"info_tag"`
		Peers   jsontext.Value `json:"peers_tag"`
		Jobs    jsontext.Value `json:"jobs_tag"`
	}{Items: pageItems{limit: limit}}
	err := decode(body, &a)
	switch {
	case a.Items.tooMany:
		return Page{}, badResponse("more items than requested")
	case err != nil:
		return Page{}, err
	case !isLabel(a.Epoch) || !validCounts(a.HeadSeq, a.LastSeq) || !a.Items.present || a.More == nil:
		return Page{}, errMembers
	}
	return Page{Epoch: *a.Epoch, HeadSeq: *a.HeadSeq, LastSeq: *a.LastSeq, More: *a.More, Items: a.Items.list,
		InfoTag: JSONString(a.InfoTag), PeersTag: jsonTag(a.Peers), JobsTag: jsonTag(a.Jobs)}, nil
}

// pageItems decodes at most limit items of a page.
type pageItems struct {
	limit   int
	present bool
	tooMany bool
	list    []PulledItem
}

func (p *pageItems) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	p.present = true
	return readElements(dec, func() error {
		if len(p.list) == p.limit {
			p.tooMany = true
			return errMembers
		}
		it, err := readItem(dec)
		p.list = append(p.list, it)
		return err
	})
}

func readItem(dec *jsontext.Decoder) (PulledItem, error) {
	var a struct {
		Seq    *int64   `json:"seq"`
		Kind   *string  `json:"kind"`
		ItemID *string  `json:"item_id"`
		Sender *string  `json:"sender_pubkey"`
		Wire   wireText `json:"wire_b64"`
	}
	if err := json.UnmarshalDecode(dec, &a); err != nil {
		return PulledItem{}, err
	}
	if !validCounts(a.Seq) || a.Kind == nil || a.ItemID == nil || a.Sender == nil || !a.Wire.present {
		return PulledItem{}, errMembers
	}
	return PulledItem{
		Seq: *a.Seq, Kind: *a.Kind, ID: *a.ItemID, Sender: *a.Sender,
		Wire: a.Wire.wire, WireOK: a.Wire.wire != nil, Raw: a.Wire.raw,
	}, nil
}

// wireText decodes an item's base64 wire bytes directly from the response.
type wireText struct {
	present bool
	wire    []byte // nil if the text is empty or not base64
	raw     []byte // the text, if wire is nil
}

func (w *wireText) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() != '"' {
		return errMembers
	}
	quoted, err := dec.ReadValue()
	if err != nil {
		return err
	}
	w.present = true
	text := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(text, '\\') >= 0 {
		text, _ = jsontext.AppendUnquote(nil, quoted) // fails only for a lone surrogate, which becomes U+FFFD
	}
	if b, err := wire.DecodeBase64(string(text)); err == nil && len(b) > 0 {
		w.wire = b
		return nil
	}
	w.raw = bytes.Clone(text[:min(len(text), maxRaw)])
	return nil
}

// Ack asks the relay to delete the caller's items up to and including a sequence number.
func (c *Client) Ack(ctx context.Context, caller Caller, epoch string, through int64) (Acked, error) {
	b := wire.AppendString([]byte(`{"epoch":`), epoch)
	b = strconv.AppendInt(append(b, `,"through":`...), through, 10)
	q := request{operation: "ack", method: "POST", target: "/v2/relay/ack", body: append(b, '}'), caller: &caller, maxBytes: maxSmallResponse}
	return c.fetch(ctx, q, parseAcked)
}

func parseAcked(body []byte) (Acked, error) {
	var a struct {
		AckedThrough *int64 `json:"acked_through"`
		Deleted      *int64 `json:"deleted"`
		HeadSeq      *int64 `json:"head_seq"`
	}
	if err := decode(body, &a); err != nil {
		return Acked{}, err
	}
	if !validCounts(a.AckedThrough, a.Deleted, a.HeadSeq) {
		return Acked{}, errMembers
	}
	return Acked{AckedThrough: *a.AckedThrough, Deleted: *a.Deleted, HeadSeq: *a.HeadSeq}, nil
}
