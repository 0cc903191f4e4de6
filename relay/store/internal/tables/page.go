package tables

import (
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pageChunk is about how many bytes of mail one round trip returns.
const pageChunk = 1 << 20

const (
	pageRows   = " FROM items WHERE target_pubkey = ? AND seq > ? ORDER BY seq LIMIT ?"
	localPage  = "SELECT " + ItemColumns + ", wire" + pageRows
	remotePage = "SELECT " + ItemColumns + ", wire FROM (SELECT *, sum(bytes) OVER (ORDER BY seq ROWS UNBOUNDED PRECEDING) - bytes AS earlier" +
		pageRows + ") p WHERE earlier < CAST(? AS bigint) ORDER BY seq"
)

// Page reads in chunks from a remote database, because each may stop long before the limit.
func (r Reader) Page(target wire.PublicKey, after int64, limit int, each func(store.Item) bool) (err error) {
	var size int64
	yield := func(row Row) error {
		it := ItemWithWireOf(row)
		after, limit, size = it.Seq, limit-1, size+it.Size
		if !each(it) {
			return ErrStop
		}
		return nil
	}
	if r.Conn.remote == nil {
		err = r.Conn.Query(yield, localPage, target, after, limit)
	} else {
		for more := true; more; more = err == nil && size >= pageChunk && limit > 0 {
			size = 0
			err = r.Conn.Query(yield, remotePage, target, after, limit, pageChunk)
		}
	}
	if err == ErrStop {
		return nil
	}
	return err
}
