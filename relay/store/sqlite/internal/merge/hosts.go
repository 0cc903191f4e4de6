package merge

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ApprovedHost is a host that the operator has approved, or that has used an invite.
type ApprovedHost struct {
	Name        string // "" if it was approved before it asked to enrol
	Fingerprint string

	approvedAt time.Time
}

// findLostHosts names the hosts that the merged store does not know: the live ones of the replaced
// store and, if that may not have them all, the approved ones.
func (m *merger) findLostHosts() error {
	known := map[wire.PublicKey]bool{}
	if err := m.tx.Conn.Query(func(r tables.Row) error {
		known[r.Key(0)] = true
		return nil
	}, "SELECT host_pubkey FROM enrolments"); err != nil {
		return err
	}
	if m.replacedSchema > 0 {
		if err := m.replaced.Conn.Query(func(r tables.Row) error {
			if !known[r.Key(0)] && !wire.IsJob(r.Text(1), r.Key(0)) { // a job that still runs has its invite
				known[r.Key(0)] = true
				m.result.LostHosts = append(m.result.LostHosts, r.Text(1))
			}
			return nil
		}, "SELECT host_pubkey, host_name FROM enrolments WHERE revoked_at IS NULL"); err != nil {
			return err
		}
	}
	since, err := m.coveredSince("enrolments")
	if err == nil && !since.IsZero() {
		m.result.LostApprovals, err = m.approvedExcept(known)
	}
	for _, h := range m.result.LostApprovals {
		m.result.LostHosts = append(m.result.LostHosts, cmp.Or(h.Name, h.Fingerprint))
	}
	slices.Sort(m.result.LostHosts)
	return err
}

// forgetLostJobs records the removal of the replaced store's jobs that the merged store does not know.
// One that was killed never enrols again, so nothing else would remove the rows that were merged for it.
func (m *merger) forgetLostJobs() error {
	var jobs []wire.PublicKey
	if err := m.replaced.Conn.Query(func(r tables.Row) error {
		if wire.IsJob(r.Text(1), r.Key(0)) {
			jobs = append(jobs, r.Key(0))
		}
		return nil
	}, "SELECT host_pubkey, host_name FROM enrolments WHERE revoked_at IS NULL"); err != nil {
		return err
	}
	for _, key := range jobs {
		_, err := m.tx.Enrolment(key)
		if errors.Is(err, store.ErrNotFound) {
			err = m.record.RecordRoutineRemoval(key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// dropStateOfRemovedHosts deletes the state rows of the hosts that have left or were forgotten, as their
// removal did. The backup may be from before that.
func (m *merger) dropStateOfRemovedHosts() error {
	for _, prefix := range []string{state.LegacyHost, state.Presence} {
		err := m.tx.Conn.Run("DELETE FROM state WHERE name IN (SELECT ? || subject FROM policies WHERE kind = ? AND value IS NOT NULL)", prefix, state.PolicyForgotten)
		if err != nil {
			return err
		}
	}
	return nil
}

// approvedExcept returns the approved hosts that are not known, have not left and were not
// forgotten, the latest first. A rotation moves these policies to the host's new key.
func (m *merger) approvedExcept(known map[wire.PublicKey]bool) (hosts []ApprovedHost, err error) {
	gone := map[string]bool{}
	if err := m.tx.Policies(state.PolicyForgotten, "", func(p store.Policy) bool {
		gone[p.Subject] = true
		return true
	}); err != nil {
		return nil, err
	}
	err = m.tx.Policies(state.PolicyAdmission, "", func(p store.Policy) bool {
		var admission struct {
			State, Name string
			At          time.Time
		}
		key, err := wire.ParsePublicKey(p.Subject)
		isApproval := err == nil && json.Unmarshal(p.Value, &admission) == nil && admission.State == store.AdmissionApproved
		if isApproval && !known[key] && !gone[p.Subject] {
			hosts = append(hosts, ApprovedHost{admission.Name, key.Fingerprint(), admission.At})
		}
		return true
	})
	slices.SortStableFunc(hosts, func(a, b ApprovedHost) int { return b.approvedAt.Compare(a.approvedAt) })
	return hosts, err
}

// mergeSenderLists copies the sender lists that are newer than the backup's.
func (m *merger) mergeSenderLists() error {
	return m.replaced.Conn.Query(func(r tables.Row) error {
		l := store.SenderList{Target: r.Key(0), Senders: tables.UnpackKeys(r.Bytes(1)), IAT: r.Time(2), Record: r.Bytes(3), Sig: r.Text(4)}
		if rotated, err := m.tx.HasSuccessor(l.Target); rotated || err != nil {
			return err
		}
		was, err := m.tx.SenderList(l.Target)
		if err == nil && !l.IAT.After(was.IAT) {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		m.result.SenderLists++
		return m.tx.PutSenderList(l)
	}, "SELECT target_pubkey, senders, iat, record, sig FROM sender_lists")
}

// mergeEncKeys copies newer v1 encryption keys, skipping any that was merely published
// again. The keys have no signed time, so they are ordered by when they were received.
func (m *merger) mergeEncKeys() error {
	return m.replaced.Conn.Query(func(r tables.Row) error {
		host, k := r.Key(0), store.EncKey{EncPub: r.Text(2), Sig: r.Text(3), At: r.Time(4)}
		if rotated, err := m.tx.HasSuccessor(host); rotated || err != nil {
			return err
		}
		was, err := m.tx.EncKey(host)
		if err == nil {
			same := k.EncPub == was.EncPub && k.Sig == was.Sig
			newer := m.descends || k.At.After(was.At)
			if same || !newer {
				return nil
			}
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
		m.result.EncAds++
		return m.tx.PutEncKey(host, r.Text(1), k)
	}, "SELECT host_pubkey, host_name, enc_pub, sig, at FROM enc_ads")
}

// mergeEncAds copies newer v2 advertisements. If the replaced store descends from the
// backup, its advertisement wins regardless of its clock. Otherwise the signed times
// decide.
func (m *merger) mergeEncAds() error {
	return m.replaced.Conn.Query(func(r tables.Row) error {
		host, ad := r.Key(0), store.EncAd{Record: r.Bytes(1), Sig: r.Text(2), At: r.Time(3)}
		if rotated, err := m.tx.HasSuccessor(host); rotated || err != nil {
			return err
		}
		was, err := m.tx.EncAd(host)
		if err == nil {
			same := bytes.Equal(ad.Record, was.Record) && ad.Sig == was.Sig
			newer := m.descends || signedAfter(ad, was)
			if same || !newer {
				return nil
			}
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
		m.result.EncAdRecords++
		return m.tx.PutEncAd(host, ad)
	}, "SELECT host_pubkey, record, sig, at FROM enc_ad_records")
}

// signedAfter reports whether a has a later signed time than b. If either time is missing
// or they are equal, it compares when they were received.
func signedAfter(a, b store.EncAd) bool {
	signedA, okA := signedAt(a)
	signedB, okB := signedAt(b)
	if okA && okB && !signedA.Equal(signedB) {
		return signedA.After(signedB)
	}
	return a.At.After(b.At)
}

// signedAt returns an advertisement's iat, which was verified when it was received.
func signedAt(ad store.EncAd) (time.Time, bool) {
	var doc struct {
		IAT string `json:"iat"`
	}
	if json.Unmarshal(ad.Record, &doc) != nil {
		return time.Time{}, false
	}
	at, err := wire.ParseTime(doc.IAT)
	return at, err == nil
}
