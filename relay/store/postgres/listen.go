package postgres

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

var errPooled = errors.New("the connection goes through a pooler: set MBX_RELAY_DATABASE_DIRECT_URL to the server's own address")

// listenLoop receives the channel's notifications, and reconnects after an error.
func (w *watcher) listenLoop() {
	warned := false
	for ctx := w.store.closing; ; {
		err := w.receiveNotifications(ctx)
		if ctx.Err() != nil {
			return
		}
		if w.listening.Swap(false) {
			warned = false
		} else if !warned && w.problem.Load() == nil {
			warned = true
			w.store.log.Warn("cannot LISTEN; polling for other replicas' mail instead", "every", pollWithoutListen.String(), "err", err)
		}
		w.requestPoll()
		if errors.Is(err, errPooled) {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
}

// receiveNotifications listens until the connection fails.
func (w *watcher) receiveNotifications(ctx context.Context) error {
	config := w.store.direct.Copy()
	config.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) { w.onNotification(n.Payload) }
	pg, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return translateError(err)
	}
	defer closeConn(pg)
	within := func(d time.Duration, do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		return do(ctx)
	}
	var pooled bool
	if err := within(pollTimeout, func(ctx context.Context) (err error) { pooled, err = isPooled(ctx, pg); return err }); err != nil {
		return translateError(err)
	} else if pooled {
		return errPooled
	}
	for { // LISTEN is repeated to detect a dead connection
		if err := within(pollTimeout, func(ctx context.Context) error { return pg.Exec(ctx, "LISTEN "+notifyChannel).Close() }); err != nil {
			return translateError(err)
		}
		w.listening.Store(true)
		w.requestPoll()
		err := within(listenPing, func(ctx context.Context) (err error) {
			for err == nil {
				err = pg.WaitForNotification(ctx)
			}
			return err
		})
		if ctx.Err() != nil || !pgconn.Timeout(err) {
			return translateError(err)
		}
	}
}
