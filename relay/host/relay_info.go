package host

import (
	"cmp"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
)

// publishedInfo is a relay's version, features and limits at the start of a session. It is zero for a
// v1 relay. It is a plain value without a lock: each copy of a session has its own, and any goroutine
// that has the session may read its fields.
type publishedInfo struct {
	version    string
	olderRelay bool   // its info has no tag, so it cannot report changes in a poll
	issuer     string // see client.Info
	features   client.Features
	limits     client.Limits
	quotaBytes int64         // the most that may wait for one peer
	shareItems int64         // max_sender_items, or 0
	maxUnacked int64         // how many receipts may wait for a later ack
	maxStream  time.Duration // see client.Info
}

func newPublishedInfo(info client.Info) publishedInfo {
	shareItems := info.Served["max_sender_items"]
	return publishedInfo{
		version:    info.Version,
		olderRelay: info.Tag == "",
		issuer:     info.Issuer,
		features:   info.Features,
		limits:     info.Limits,
		quotaBytes: cmp.Or(min(info.Served["max_sender_bytes"], info.Served["max_queue_bytes"]), math.MaxInt64),
		shareItems: shareItems,
		maxUnacked: min(maxUnackedReceipts, shareItems/10, info.Served["max_queue_items"]/10),
		maxStream:  info.MaxStream,
	}
}
