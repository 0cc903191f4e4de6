package tables

import (
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// EnrolmentColumns are the columns that EnrolmentOf reads.
const EnrolmentColumns = "host_pubkey, host_name, owner_fp, account, org, authorized_by, enrolled_at, revoked_at, client_id, session_ends"

// EnrolmentQuery adapts a query of EnrolmentColumns to the schema of c. Columns that an
// older schema lacks are read as NULL.
func (c *Conn) EnrolmentQuery(query string) string {
	if c.Schema == 0 || c.Schema >= 4 {
		return query
	}
	return strings.Replace(query, "client_id, session_ends", "NULL, NULL", 1)
}

// EnrolmentOf converts a row of EnrolmentColumns.
func EnrolmentOf(row Row) store.Enrolment {
	return store.Enrolment{
		Key: row.Key(0), Name: row.Text(1), OwnerFP: row.Text(2), Account: row.Text(3), Org: row.Text(4),
		AuthorizedBy: row.Text(5), EnrolledAt: row.Time(6), RevokedAt: row.Time(7), ClientID: row.Text(8), SessionEnds: row.Time(9),
	}
}

func (r Reader) Enrolment(key wire.PublicKey) (store.Enrolment, error) {
	return r.Conn.findOne(EnrolmentOf,
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments WHERE host_pubkey = ?"), key)
}

func (r Reader) LiveByName(name string, limit int) ([]store.Enrolment, error) {
	return r.Conn.Collect(EnrolmentOf,
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments INDEXED BY enrolments_name WHERE lower(host_name) = lower(?) AND revoked_at IS NULL LIMIT ?"),
		name, limit) // the partial index skips revoked hosts with that name
}

func (r Reader) LiveInAccount(account, name string) (store.Enrolment, error) {
	return r.Conn.findOne(EnrolmentOf, r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+` FROM enrolments
		WHERE account = ? AND lower(host_name) = lower(?) AND revoked_at IS NULL`), account, name)
}

func (r Reader) ByClientID(clientID string, limit int) ([]store.Enrolment, error) {
	return r.Conn.Collect(EnrolmentOf,
		"SELECT "+EnrolmentColumns+" FROM enrolments INDEXED BY enrolments_client WHERE client_id = ? ORDER BY host_pubkey LIMIT ?", clientID, limit)
}

func (r Reader) Enrolments(after *store.Enrolment, each func(store.Enrolment) bool) error {
	return r.SearchEnrolments(store.EnrolmentQuery{}, after, each)
}

func (r Reader) ByFingerprint(fp string, limit int) ([]store.Enrolment, error) {
	return r.Conn.Collect(EnrolmentOf,
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments WHERE host_fp = ? ORDER BY host_pubkey LIMIT ?"), fp, limit)
}

func (r Reader) Seen(host wire.PublicKey) (at time.Time, err error) {
	_, err = r.Conn.One(func(row Row) { at = row.Time(0) }, "SELECT at FROM last_seen WHERE host_pubkey = ?", host)
	return at, err
}

func (t *Tx) SetSeen(host wire.PublicKey, at time.Time) error {
	return t.Conn.Send("INSERT INTO last_seen VALUES (?, ?) ON CONFLICT (host_pubkey) DO UPDATE SET at = excluded.at WHERE last_seen.at < excluded.at", host, at)
}

func (t *Tx) PutEnrolment(e store.Enrolment) error {
	was, err := t.Enrolment(e.Key)
	isNew := errors.Is(err, store.ErrNotFound)
	if err != nil && !isNew {
		return err
	}
	e.RevokedAt = was.RevokedAt
	if e.Account != "" && e.Live() {
		other, err := t.LiveInAccount(e.Account, e.Name)
		if err == nil && other.Key != e.Key {
			return store.ErrNameTaken
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	if isNew {
		if err := t.counters.addTotal(TotalEnrolments, 1); err != nil {
			return err
		}
	}
	if was.Account != e.Account { // a queue may predate its host's enrolment
		if err := t.moveAccount(e.Key, was.Account, e.Account); err != nil {
			return err
		}
	}
	delete(t.Conn.hosts.enrolments, e.Key)
	t.Conn.changeHost(e.Key)
	return t.Conn.writeScoped(func() error {
		return t.WriteEnrolment(e, ` ON CONFLICT (host_pubkey) DO UPDATE SET host_name = excluded.host_name, owner_fp = excluded.owner_fp,
			account = excluded.account, org = excluded.org, authorized_by = excluded.authorized_by, enrolled_at = excluded.enrolled_at,
			client_id = excluded.client_id, session_ends = excluded.session_ends`)
	})
}

// WriteEnrolment writes an enrolment's row and fingerprint. It changes no counter.
func (t *Tx) WriteEnrolment(e store.Enrolment, onConflict string) error {
	return t.Conn.Run("INSERT INTO enrolments ("+EnrolmentColumns+", host_fp) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"+onConflict,
		e.Key, e.Name, e.OwnerFP, Optional(e.Account), Optional(e.Org), e.AuthorizedBy, e.EnrolledAt, e.RevokedAt,
		Optional(e.ClientID), e.SessionEnds, e.Key.Fingerprint())
}

// PutRevoked inserts a revoked enrolment. PutEnrolment would make it live.
func (t *Tx) PutRevoked(e store.Enrolment) error {
	if err := t.WriteEnrolment(e, ""); err != nil {
		return err
	}
	return t.moveAccount(e.Key, "", e.Account)
}

func (t *Tx) Revoke(key wire.PublicKey, at time.Time) (bool, error) {
	n, err := t.Conn.Exec("UPDATE enrolments SET revoked_at = ? WHERE host_pubkey = ? AND revoked_at IS NULL", at, key)
	if err != nil || n == 0 {
		return false, err
	}
	return true, t.counters.addTotal(TotalEnrolments, -1)
}
