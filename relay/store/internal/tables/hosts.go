package tables

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r Reader) Enrolments(after *store.Enrolment, each func(store.Enrolment) bool) error {
	head, tail := r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments"), " ORDER BY lower(host_name), host_pubkey"
	give := func(row Row) bool { return each(EnrolmentOf(row)) }
	if after == nil {
		return r.list(give, span{head + " WHERE lower(host_name) >= ''" + tail, nil})
	}
	return r.list(give,
		span{head + " WHERE lower(host_name) = lower(?) AND host_pubkey > ? ORDER BY host_pubkey", []any{after.Name, after.Key}},
		span{head + " WHERE lower(host_name) > lower(?)" + tail, []any{after.Name}})
}

func (r Reader) ByFingerprint(fp string, limit int) (list []store.Enrolment, err error) {
	err = r.Conn.Query(func(row Row) error { list = append(list, EnrolmentOf(row)); return nil },
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments WHERE host_fp = ? ORDER BY host_pubkey LIMIT ?"), fp, limit)
	return list, err
}

func (r Reader) Seen(host wire.PublicKey) (at time.Time, err error) {
	_, err = r.Conn.One(func(row Row) { at = row.Time(0) }, "SELECT at FROM last_seen WHERE host_pubkey = ?", host)
	return at, err
}

func (t *Tx) SetSeen(host wire.PublicKey, at time.Time) error {
	return t.Conn.Send("INSERT INTO last_seen VALUES (?, ?) ON CONFLICT (host_pubkey) DO UPDATE SET at = excluded.at WHERE last_seen.at < excluded.at", host, at)
}

func (r Reader) SenderLists(after wire.PublicKey, each func(store.SenderList) bool) error {
	return r.list(func(row Row) bool {
		return each(store.SenderList{Target: row.Key(0), Senders: UnpackKeys(row.Bytes(1)), IAT: row.Time(2)})
	}, span{"SELECT target_pubkey, senders, iat FROM sender_lists WHERE target_pubkey > ? ORDER BY target_pubkey", []any{after}})
}
