package service

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const listSenders = "sender-lists"

// SenderLists implements [admin.API].
func (l *Local) SenderLists(ctx context.Context, paging admin.Paging) (page admin.Page[admin.SenderList], err error) {
	return l.readList(ctx, paging, listSenders, func(snap *snapshot) rowSource[store.SenderList, admin.SenderList] {
		return rowSource[store.SenderList, admin.SenderList]{
			read: func(after cursor, each func(store.SenderList) bool) error { return snap.SenderLists(after.Key, each) },
			render: func(s store.SenderList) (admin.SenderList, bool, error) {
				h, err := snap.hostView(s.Target)
				return admin.SenderList{Target: h, Count: len(s.Senders), IAT: s.IAT}, true, err
			},
			cursorOf: func(s store.SenderList) cursor { return cursor{List: listSenders, Key: s.Target} },
		}
	})
}

// SenderList implements [admin.API].
func (l *Local) SenderList(ctx context.Context, key wire.PublicKey) (list admin.SenderList, err error) {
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
			return translateNotFound(err, fmt.Errorf("%w: %s has not published a sender list", errkind.ErrNotFound, key.Fingerprint()))
		}
		list = admin.SenderList{Target: target, Count: len(s.Senders), IAT: s.IAT, Senders: make([]admin.Host, len(s.Senders))}
		store.PrefetchEach(snap, s.Senders, func(k wire.PublicKey) { _, _ = snap.hostView(k) })
		for i, k := range s.Senders {
			if list.Senders[i], err = snap.hostView(k); err != nil {
				return err
			}
		}
		return nil
	})
	return list, err
}
