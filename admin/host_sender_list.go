package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SenderList is the list of hosts that a target accepts mail from. Senders is omitted
// in the pages of [API.SenderLists].
type SenderList struct {
	Target  Host      `json:"target"`
	Count   int       `json:"count"`
	IAT     time.Time `json:"iat"`
	Senders []Host    `json:"senders,omitempty"`
}

const listSenders = "sender-lists"

// SenderLists implements [API].
func (l *Local) SenderLists(ctx context.Context, paging Paging) (page Page[SenderList], err error) {
	return readList(ctx, l, paging, listSenders, func(snap *snapshot) rowSource[store.SenderList, SenderList] {
		return rowSource[store.SenderList, SenderList]{
			read: func(after cursor, each func(store.SenderList) bool) error { return snap.SenderLists(after.Key, each) },
			render: func(s store.SenderList) (SenderList, bool, error) {
				h, err := snap.hostView(s.Target)
				return SenderList{Target: h, Count: len(s.Senders), IAT: s.IAT}, true, err
			},
			cursorOf: func(s store.SenderList) cursor { return cursor{List: listSenders, Key: s.Target} },
		}
	})
}

// SenderList implements [API].
func (l *Local) SenderList(ctx context.Context, key wire.PublicKey) (list SenderList, err error) {
	if err := checkKey("key", key); err != nil {
		return list, err
	}
	err = l.view(ctx, func(snap *snapshot) error {
		target, err := snap.currentHost(key)
		if err != nil {
			return err
		}
		s, err := snap.SenderList(target.Key)
		if err != nil {
			return translateNotFound(err, fmt.Errorf("%w: %s has not published a sender list", ErrNotFound, key.Fingerprint()))
		}
		list = SenderList{Target: target, Count: len(s.Senders), IAT: s.IAT, Senders: make([]Host, len(s.Senders))}
		snap.prefetchEach(s.Senders, func(k wire.PublicKey) { _, _ = snap.hostView(k) })
		for i, k := range s.Senders {
			if list.Senders[i], err = snap.hostView(k); err != nil {
				return err
			}
		}
		return nil
	})
	return list, err
}
