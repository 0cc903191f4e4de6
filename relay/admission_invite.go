package relay

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on invites.
const (
	MaxInviteUses = 10_000
	MaxInviteLife = 365 * 24 * time.Hour

	maxOpenInvites = 1000
	inviteHistory  = 30 * 24 * time.Hour // how long an invite is listed after its expiry time
)

// Invite describes an invite without its token or hash.
type Invite struct {
	ID        string    `json:"id"`
	State     string    `json:"state"` // open, spent, expired, revoked or closed
	Uses      int       `json:"uses"`
	MaxUses   int       `json:"max_uses"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
	Actor     string    `json:"actor"`
	Reason    string    `json:"reason"`
	Jobs      bool      `json:"jobs,omitzero"` // it admits any number of jobs, and counts no uses
}

func describeInvite(id string, i store.Invite, now time.Time) Invite {
	return Invite{id, i.State(now), i.Uses, i.MaxUses, i.CreatedAt, i.ExpiresAt, i.Actor, i.Reason, i.Jobs}
}

// inviteEntry describes an invite in a log entry.
type inviteEntry struct {
	ID        string    `json:"invite"`
	Uses      int       `json:"uses"`
	MaxUses   int       `json:"max_uses"`
	ExpiresAt time.Time `json:"expires_at"`
	Jobs      bool      `json:"jobs,omitzero"`
}

// putInvite stores an invite and names it in the log entry.
func (tx *txn) putInvite(id string, i store.Invite, entry *actionEntry) error {
	entry.Change = inviteEntry{id, i.Uses, i.MaxUses, i.ExpiresAt, i.Jobs}
	return tx.setPolicy(state.PolicyInvite, id, i)
}

// Invites lists the stored invites in the order of their IDs.
func (r *Control) Invites(v store.Reader) ([]Invite, error) { return r.listInvites(v) }

func (r *Relay) listInvites(v store.Reader) (list []Invite, err error) {
	now := r.now()
	err = listPolicies(v, state.PolicyInvite, "", func(id string, i store.Invite) bool {
		list = append(list, describeInvite(id, i, now))
		return true
	})
	return list, err
}

// storedInvite is an invite with its ID.
type storedInvite struct {
	id string
	store.Invite
}

func (i storedInvite) describe(now time.Time) Invite { return describeInvite(i.id, i.Invite, now) }

// readOpenInvites lists the invites that can still be used. It skips a malformed one, which admits no
// host, so that it cannot stop the revocation of the others.
func readOpenInvites(v store.Reader, now time.Time) (open []storedInvite, err error) {
	err = v.Policies(state.PolicyInvite, "", func(p store.Policy) bool {
		if i, err := decodePolicy[store.Invite](p); err == nil && i.State(now) == store.InviteOpen {
			open = append(open, storedInvite{p.Subject, i})
		}
		return true
	})
	return open, err
}

// revokeOpenInvite revokes an invite as part of another action, whose log entry must name it.
func (tx *txn) revokeOpenInvite(i storedInvite, now time.Time) (Invite, error) {
	i.Ended = store.InviteRevoked
	return i.describe(now), tx.setPolicy(state.PolicyInvite, i.id, i.Invite)
}

// openInvitesOf lists the invites that admitted one of the keys and can still be used. It returns
// those that it could find, even with an error.
func openInvitesOf(v store.Reader, keys []wire.PublicKey, now time.Time) ([]storedInvite, error) {
	open, err := readOpenInvites(v, now)
	if err != nil || len(open) == 0 {
		return nil, err
	}
	admitted, err := admittersOf(v, keys)
	return slices.DeleteFunc(open, func(i storedInvite) bool { return !admitted[admission{Invite: i.id}.authorizedBy()] }), err
}

// admittersOf returns what has authorised the keys, in the form of store.Enrolment.AuthorizedBy.
// No one source is complete: a later approval or enrolment replaces an earlier one, forgetting
// a host removes both, and the log drops old entries. It returns what it could read, even with an error.
func admittersOf(v store.Reader, keys []wire.PublicKey) (found map[string]bool, readErr error) {
	found = map[string]bool{}
	store.PrefetchEach(v, keys, func(key wire.PublicKey) {
		_, _ = readAdmission(v, key)
		prefetchLastEnrolment(v, key)
	})
	for _, key := range keys {
		a, errAdmission := readAdmission(v, key)
		e, errEnrolment := lastEnrolment(v, key) // only its departure shows the invite of a job that has ended
		readErr = cmp.Or(readErr, errAdmission, ignoreNotFound(errEnrolment))
		found[a.authorizedBy()], found[e.AuthorizedBy] = true, true
	}
	uses, err := readInviteLog(v, "invite-use")
	for _, use := range uses {
		if slices.Contains(keys, use.Host.Key) {
			found[use.Actor] = true
		}
	}
	return found, cmp.Or(readErr, err)
}

// loggedInvite is what the log says about the creation or a use of an invite.
type loggedInvite struct {
	At     time.Time   `json:"at"`
	Actor  string      `json:"actor"`
	Host   hostEntry   `json:"host"`
	Invite inviteEntry `json:"change"`
}

func readInviteLog(v store.Reader, op string) ([]loggedInvite, error) {
	entries, err := v.Log(op, 0, MaxInviteUses)
	if err != nil {
		return nil, err
	}
	list := make([]loggedInvite, len(entries))
	for i, entry := range entries {
		if err := json.Unmarshal(entry.Receipt, &list[i]); err != nil {
			return nil, fmt.Errorf("read log entry %d: %w", entry.ID, err)
		}
	}
	return list, nil
}

// CreateInvite creates an invite for the given number of hosts. The token cannot be
// retrieved later. A dry run returns neither a token nor an ID.
func (r *Control) CreateInvite(ctx context.Context, uses int, life time.Duration, act Action) (created Invite, token string, err error) {
	if uses < 1 || uses > MaxInviteUses {
		return created, "", fmt.Errorf("%w: an invite must have 1 to %d uses", ErrBadAction, MaxInviteUses)
	}
	return r.createInvite(ctx, store.Invite{MaxUses: uses}, life, act)
}

// CreateJobInvite is like [Control.CreateInvite], for any number of jobs and no other host.
func (r *Control) CreateJobInvite(ctx context.Context, life time.Duration, act Action) (created Invite, token string, err error) {
	if r.admission.hasSessions() {
		return created, "", newError(Conflict, "DENIED", errNoJobs.Text)
	}
	return r.createInvite(ctx, store.Invite{Jobs: true}, life, act)
}

// createInvite completes and stores i, in which the caller has set MaxUses or Jobs.
func (r *Control) createInvite(ctx context.Context, i store.Invite, life time.Duration, act Action) (created Invite, token string, err error) {
	if life < time.Second || life > MaxInviteLife {
		return created, "", fmt.Errorf("%w: an invite must expire after 1 second to 365 days", ErrBadAction)
	}
	secret := wire.NewInvite()
	err = r.runAdminAction(ctx, "invite-create", act, func(tx *txn, entry *actionEntry) (bool, error) {
		if _, err := tx.checkCreator(act.Actor); err != nil {
			return false, err
		}
		if err := tx.pruneInvites(); err != nil {
			return false, err
		}
		i.Hash, i.CreatedAt, i.ExpiresAt = secret.Hash(), entry.at, entry.at.Add(life)
		i.Actor, i.Reason = act.Actor, act.Reason
		created = describeInvite(secret.ID(), i, entry.at)
		return true, tx.putInvite(secret.ID(), i, entry)
	})
	if err != nil || act.Dry {
		created.ID = ""
		return created, "", err
	}
	return created, secret.Token(), nil
}

// pruneInvites removes old invites unless the clock has jumped, and fails if maxOpenInvites are already open.
func (tx *txn) pruneInvites() error {
	now, err := tx.r.databaseTime(tx)
	if err != nil {
		return err
	}
	list, err := tx.r.listInvites(tx)
	if err != nil {
		return err
	}
	jump, err := tx.r.clockWatch.currentJump(tx)
	if err != nil {
		return err
	}
	open := 0
	for _, i := range list {
		if i.State == store.InviteOpen {
			open++
		} else if jump == nil && now.Sub(i.ExpiresAt) > inviteHistory {
			if err := tx.removePolicy(state.PolicyInvite, i.ID); err != nil {
				return err
			}
		}
	}
	if open >= maxOpenInvites {
		return newError(Conflict, "FULL", fmt.Sprintf("%s open, which is the limit: revoke one first", display.PluralOf(open, "invite is", "invites are")))
	}
	return nil
}

// RevokeInvite prevents further uses of an invite. Hosts that used it stay enrolled.
// It returns store.ErrNotFound for an unknown ID.
func (r *Control) RevokeInvite(ctx context.Context, id string, act Action) (revoked Invite, changed bool, err error) {
	err = r.runAdminAction(ctx, "invite-revoke", act, func(tx *txn, entry *actionEntry) (bool, error) {
		i, ok, err := readPolicy[store.Invite](tx, state.PolicyInvite, id)
		if err != nil {
			return false, err
		}
		if !ok {
			return false, fmt.Errorf("invite %w: see agentmbx relay admin invites", store.ErrNotFound)
		}
		changed, i.Ended = i.Ended != store.InviteRevoked, store.InviteRevoked
		revoked = describeInvite(id, i, entry.at)
		if !changed {
			return false, nil
		}
		return true, tx.putInvite(id, i, entry)
	})
	return revoked, changed && err == nil, err
}

// presentedInvite returns the open invite that an enrolment proof contains. Without
// one, it returns the refusal for a host that has to wait for approval.
func (r *Relay) presentedInvite(v store.Reader, key wire.PublicKey, proof json.RawMessage) (storedInvite, error) {
	var p wire.InviteProof
	if json.Unmarshal(proof, &p) != nil || p.Token == "" {
		return storedInvite{}, errWaiting(key, wire.ReasonPending, "")
	}
	i, problem, err := r.findInvite(v, p.Token, false)
	if problem != "" {
		return i, errWaiting(key, wire.ReasonBadInvite, problem+"; ")
	}
	return i, err
}

// findInvite returns the invite with a token, or why it does not admit a job or another host.
func (r *Relay) findInvite(v store.Reader, token string, forJob bool) (found storedInvite, problem string, err error) {
	secret, malformed := wire.ParseInvite(token)
	if malformed != nil {
		return found, "the invite is malformed", nil
	}
	i, _, err := readPolicy[store.Invite](v, state.PolicyInvite, secret.ID())
	if err != nil {
		return found, "", err
	}
	if subtle.ConstantTimeCompare([]byte(i.Hash), []byte(secret.Hash())) != 1 {
		i = store.Invite{}
	}
	return storedInvite{secret.ID(), i}, inviteProblem(i, forJob, r.now()), nil
}

// inviteProblem returns why an invite, which is zero if it is unknown, does not admit a host, or "".
func inviteProblem(i store.Invite, forJob bool, now time.Time) string {
	switch state := i.State(now); {
	case i.Hash == "":
		return "the invite is unknown"
	case state != store.InviteOpen:
		return "the invite is " + state
	case forJob && !i.Jobs:
		return "the invite is not for jobs"
	case !forJob && i.Jobs:
		return "the invite is only for jobs"
	}
	return ""
}

// useInvite counts one use and approves the key, so that a retry costs no second use.
func (tx *txn) useInvite(id string, i store.Invite, key wire.PublicKey, name string) error {
	now := tx.r.now()
	entry := newActionEntry("invite-use", admission{Invite: id}.authorizedBy(), i.Reason, now)
	entry.Host = &hostEntry{key, key.Fingerprint(), name}
	i.Uses++
	if err := tx.putInvite(id, i, &entry); err != nil {
		return err
	}
	a := admission{State: StateApproved, Name: name, Invite: id, Actor: entry.Actor, Reason: i.Reason, At: now}
	if err := tx.replaceAdmission(key, a); err != nil {
		return err
	}
	return tx.logAction(entry)
}
