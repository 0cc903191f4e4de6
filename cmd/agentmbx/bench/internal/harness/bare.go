package harness

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	bareName = "bare log"
	bareNote = "The bare log verifies each request, signs an accept per item and appends to a preallocated file, with one fdatasync " +
		"per group of requests. It has no enrolments, deduplication, quotas or queues."
	bareFile = "log"
)

// bareLog does only what every relay must do to accept a push, so its speed is a
// ceiling for the machine. A record is a 4-byte length, the sender's key, the target's
// key and the item. A zero length ends the log.
type bareLog struct {
	key  wire.PrivateKey
	pub  wire.PublicKey
	seq  atomic.Int64
	wake chan struct{} // the open group has records

	mu   sync.Mutex
	open *group

	fileMu sync.Mutex
	file   *os.File
	end    int64
}

// group is the records that share one write and one sync.
type group struct {
	records []byte
	synced  chan struct{}
	err     error // set before synced is closed
}

func serveBare(ctx context.Context, dir string, ready func(string)) error {
	key, _, err := relay.LoadKey(dir, "", true)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, bareFile), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	s := &bareLog{key: key, pub: key.Public(), file: f, wake: make(chan struct{}, 1)}
	mux := http.NewServeMux()
	mux.Handle("POST /v2/relay/items", respond(s.handlePush))
	mux.Handle("POST /collect", respond(s.handleCollect))
	go s.commitGroups() // ends with the process
	ready("http://" + l.Addr().String())
	return netutil.Serve(ctx, &http.Server{Handler: mux}, l, 5*time.Second, slog.Default())
}

func respond(f func(*http.Request) ([]byte, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := f(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body) // the client reports a broken connection
	}
}

func (l *bareLog) handlePush(r *http.Request) ([]byte, error) {
	sender, err := wire.ParsePublicKey(r.Header.Get(wire.HeaderKey))
	if err != nil {
		return nil, err
	}
	body := make([]byte, min(max(r.ContentLength, 0), 8<<20))
	if _, err := io.ReadFull(r.Body, body); err != nil {
		return nil, err
	}
	if !sender.Verify(wire.HopPayload(r.Method, r.RequestURI, r.Header.Get(wire.HeaderTS), body), r.Header.Get(wire.HeaderSig)) {
		return nil, wire.ErrBadSignature
	}
	items, err := wire.ParsePush(body, 10_000, 1)
	if err != nil {
		return nil, err
	}
	for _, it := range items {
		if len(it.Targets) != 1 || !it.Targets[0].WireOK {
			return nil, errors.New("an item needs exactly one valid target")
		}
	}
	g := l.appendItems(sender, items)

	// Sign while the disk works. The response still waits for the sync.
	now := time.Now()
	out := append(make([]byte, 0, 768*len(items)), `{"results":[`...)
	for i, it := range items {
		t, seq := it.Targets[0], l.seq.Add(1)
		hash := wire.Hash(t.Wire)
		targets := []wire.AcceptTarget{{HostPubkey: t.Key, Seq: seq, WireHash: hex.EncodeToString(hash[:])}}
		accept, sig := wire.SignAccept(l.key, wire.NewAccept(l.pub, "bare", sender, it.ID, targets, now))
		if i > 0 {
			out = append(out, ',')
		}
		out = wire.AppendString(append(out, `{"item_id":`...), it.ID)
		out = fmt.Appendf(out, `,"status":"accepted","targets":[{"host_pubkey":"%s","seq":%d}],"accept":%s,"sig":"%s"}`, t.Key, seq, accept, sig)
	}
	<-g.synced
	return append(out, "]}"...), g.err
}

var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

// appendItems appends items to the open group.
func (l *bareLog) appendItems(sender wire.PublicKey, items []wire.PushItem) *group {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = &group{records: (*recordBuffers.Get().(*[]byte))[:0], synced: make(chan struct{})}
		l.wake <- struct{}{}
	}
	g := l.open
	for _, it := range items {
		t := it.Targets[0]
		g.records = binary.BigEndian.AppendUint32(g.records, uint32(len(sender)+len(t.Key)+len(t.Wire)))
		g.records = append(append(append(g.records, sender[:]...), t.Key[:]...), t.Wire...)
	}
	return g
}

// commitGroups writes and syncs one group at a time.
func (l *bareLog) commitGroups() {
	for range l.wake {
		l.mu.Lock()
		g := l.open
		l.open = nil
		l.mu.Unlock()

		records := append(g.records, 0, 0, 0, 0) // the next group overwrites this end marker
		l.fileMu.Lock()
		_, err := l.file.WriteAt(records, l.end)
		g.err = errors.Join(err, datasync(l.file))
		l.end += int64(len(g.records))
		l.fileMu.Unlock()
		recordBuffers.Put(&records)
		close(g.synced)
	}
}

// handleCollect counts the records in the file and empties the log.
func (l *bareLog) handleCollect(*http.Request) ([]byte, error) {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	r := bufio.NewReaderSize(io.NewSectionReader(l.file, 0, math.MaxInt64), 1<<20)
	for n := int64(0); ; n++ {
		var size uint32
		if err := binary.Read(r, binary.BigEndian, &size); err != nil {
			return nil, err
		}
		if size == 0 {
			l.end = 0
			_, err := l.file.WriteAt(make([]byte, 4), 0)
			return strconv.AppendInt(nil, n, 10), err
		}
		if _, err := r.Discard(int(size)); err != nil {
			return nil, err
		}
	}
}

// preallocate writes a file of zeros, so that syncing an overwrite changes no metadata.
func preallocate(path string, size int) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	page := make([]byte, 4096)
	for ; size > 0 && err == nil; size -= len(page) {
		_, err = f.Write(page)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// bareClient is the Client of the bare log.
type bareClient struct{ *pusher }

func (b *bench) startBare(ctx context.Context) error {
	dir := b.newDir()
	key, _, err := relay.LoadKey(dir, "", false)
	if err != nil {
		return err
	}
	// The log grows if a round writes more than this, and keeps that size for the next.
	const bytesPerSecond = 64 << 20
	if err := preallocate(filepath.Join(dir, bareFile), int(bytesPerSecond*b.window.Seconds())+1); err != nil {
		return err
	}
	p, err := b.startChild(ctx, bareName, dir)
	if err != nil {
		return err
	}
	push, err := b.newPusher(p.url)
	if err != nil {
		return err
	}
	push.key, p.client = key.Public(), bareClient{push}
	b.report.addNote(bareNote)
	return nil
}

func (c bareClient) Collect(ctx context.Context) (int64, error) {
	r, err := http.NewRequestWithContext(ctx, "POST", c.url+"/collect", nil)
	if err != nil {
		return 0, err
	}
	body, err := c.fetchBody(r)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(body), 10, 64)
}
