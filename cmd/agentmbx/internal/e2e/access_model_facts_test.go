package e2e

import (
	"maps"
	"slices"
)

// Values of MBX_RELAY_AUTHORITY.
const (
	openAuthority     = "host-key"
	approvalAuthority = "approval"
	accountAuthority  = "jwks"
)

type factKind string

const (
	factApproved      factKind = "approval"          // of key, or its use of the invite in text
	factJoined        factKind = "open enrolment"    // key enrolled while the relay was open
	factRotated       factKind = "rotation"          // to key, from its parent
	factRevoked       factKind = "revocation"        // of key
	factForgotten     factKind = "removal"           // of key
	factLeft          factKind = "departure"         // of key
	factBlocked       factKind = "block"             // of key, or of the account in text
	factUnblocked     factKind = "unblock"           // lifts block
	factWithheld      factKind = "hold or discard"   // of the item in text, from the queue of key
	factAuthority     factKind = "authority"         // in text
	factRekeyed       factKind = "rekey"             // from the fingerprint in text
	factToken         factKind = "admin token"       // in text
	factTokenRevoked  factKind = "token revocation"  // of the token in text
	factInviteRevoked factKind = "invite revocation" // of the invite in text
	factUsedBucket    factKind = "start with a bucket"
)

// fact is something that a relay has confirmed.
type fact struct {
	kind  factKind
	key   *hostKey
	text  string
	block *fact
	order int // its position in the history

	mayNotAdmit bool // the relay may lack this approval, because a second relay granted it
}

// isPermission reports whether a relay that lacks f admits no more than one that has it.
func (f *fact) isPermission() bool {
	switch f.kind {
	case factUnblocked, factToken:
		return true
	case factApproved:
		return f.text == "" // otherwise it also uses up an invite
	case factAuthority:
		return f.text == openAuthority
	}
	return false
}

// factSet is what a store, a copy of one or the bucket knows.
type factSet map[*fact]bool

// accessModel decides which hosts the relay must refuse or admit. It keeps every fact in its history,
// and tracks which of them can be known from the store and the bucket. A fact that is in
// neither is an unavoidable loss: the model then requires nothing of the hosts it concerns.
//
// Enrolments are not facts, because a host that was let in can always enrol again.
type accessModel struct {
	history       []*fact
	store, bucket factSet
}

func newAccessModel() *accessModel { return &accessModel{store: factSet{}, bucket: factSet{}} }

func (m *accessModel) add(f fact) *fact {
	f.order = len(m.history)
	m.history = append(m.history, &f)
	m.store[&f] = true
	return &f
}

func (m *accessModel) merge(from factSet) { maps.Copy(m.store, from) }

// all returns the facts of a kind, oldest first, including those that were lost.
func (m *accessModel) all(kind factKind) []*fact {
	return matching(m.history, func(f *fact) bool { return f.kind == kind })
}

// known returns the facts of a kind that the store has, oldest first.
func (m *accessModel) known(kind factKind) []*fact {
	return matching(m.all(kind), func(f *fact) bool { return m.store[f] })
}

// unsaved reports whether the store has a fact of a kind that the bucket lacks.
func (m *accessModel) unsaved(kind factKind) bool {
	return slices.ContainsFunc(m.known(kind), func(f *fact) bool { return !m.bucket[f] })
}

// authority returns the last explicit setting that the store knows.
func (m *accessModel) authority() string { return lastAuthority(m.known(factAuthority)) }

// certainlyOpen is false for a relay that is open only because its authority was lost. Without
// a stored authority, the relay also takes an approval as a sign that it is private.
func (m *accessModel) certainlyOpen() bool {
	if len(m.known(factAuthority)) == 0 && len(m.all(factApproved)) > 0 {
		return false
	}
	return m.authority() == openAuthority && lastAuthority(m.all(factAuthority)) == openAuthority
}

func lastAuthority(facts []*fact) string {
	if len(facts) == 0 {
		return openAuthority
	}
	return facts[len(facts)-1].text
}

func (m *accessModel) knowsRotationTo(k *hostKey) bool {
	return slices.ContainsFunc(m.known(factRotated), func(f *fact) bool { return f.key == k })
}

// oldest follows the known rotations back from k.
func (m *accessModel) oldest(k *hostKey) *hostKey {
	for m.knowsRotationTo(k) {
		k = k.parent
	}
	return k
}

// newest follows the known rotations on from k.
func (m *accessModel) newest(k *hostKey) *hostKey {
	for _, f := range slices.Backward(m.known(factRotated)) {
		if f.key.parent == k {
			return m.newest(f.key)
		}
	}
	return k
}

// linked reports whether the relay can know that two keys belong to one host.
func (m *accessModel) linked(a, b *hostKey) bool { return m.oldest(a) == m.oldest(b) }

// overtakenBy returns a key to which another copy of a home has rotated k or an earlier key, or nil.
func (m *accessModel) overtakenBy(k *hostKey) *hostKey {
	for own := (*hostKey)(nil); k != nil; own, k = k, k.parent {
		if own != nil && m.knowsRotationTo(own) {
			continue
		}
		for _, f := range m.known(factRotated) {
			if f.key.parent == k {
				return f.key
			}
		}
	}
	return nil
}

// onlyInBucket returns the facts that the bucket has and the store lacks, oldest first.
func (m *accessModel) onlyInBucket() []*fact {
	return matching(m.history, func(f *fact) bool { return m.bucket[f] && !m.store[f] })
}

func (m *accessModel) usesOf(invite *modelInvite) []*fact {
	return matching(m.known(factApproved), func(f *fact) bool { return f.text == invite.token })
}

// inviteRefusal returns why the relay must refuse an invite, or "" if it need not.
func (m *accessModel) inviteRefusal(invite *modelInvite) string {
	switch {
	case slices.ContainsFunc(m.known(factInviteRevoked), func(f *fact) bool { return f.text == invite.token }):
		return "it is revoked"
	case len(m.usesOf(invite)) >= invite.maxUses:
		return "it is spent"
	}
	return ""
}

// Reasons to refuse a key.
const (
	isRevoked          = "its host is revoked"
	isRetired          = "it was rotated"
	isBlocked          = "it is blocked"
	isInBlockedAccount = "its account is blocked"
	isNotLetIn         = "the operator did not let it in"
)

// refusal returns why the relay must refuse k, or "" if it need not.
func (m *accessModel) refusal(k *hostKey) string {
	switch authority := m.authority(); {
	case slices.ContainsFunc(m.known(factRevoked), func(f *fact) bool { return m.linked(f.key, k) }):
		return isRevoked
	case m.newest(k) != k:
		return isRetired
	case slices.ContainsFunc(m.activeBlocks(), func(f *fact) bool { return f.key == k }):
		return isBlocked
	case authority == accountAuthority && slices.ContainsFunc(m.activeBlocks(), func(f *fact) bool { return f.key == nil && f.text == k.host.account }):
		return isInBlockedAccount
	case authority == accountAuthority && k.host.account == "", authority == approvalAuthority && !m.wasLetIn(k):
		return isNotLetIn
	}
	return ""
}

// activeBlocks returns the known blocks whose subject has not been unblocked since.
func (m *accessModel) activeBlocks() []*fact {
	return matching(m.known(factBlocked), func(b *fact) bool {
		return !slices.ContainsFunc(m.all(factUnblocked), func(u *fact) bool {
			return u.order > b.order && u.block.key == b.key && u.block.text == b.text
		})
	})
}

// wasLetIn reports whether the operator approved or invited k's host, or had the relay open
// when it enrolled, and has not made the relay forget k since.
func (m *accessModel) wasLetIn(k *hostKey) bool {
	return slices.ContainsFunc(slices.Concat(m.all(factApproved), m.all(factJoined)), func(in *fact) bool {
		return m.linked(in.key, k) && !slices.ContainsFunc(m.known(factForgotten), func(f *fact) bool { return f.key == k && f.order > in.order })
	})
}

// mustAdmit reports whether k must work, at least after it has enrolled again.
func (m *accessModel) mustAdmit(k *hostKey) bool {
	h := k.host
	ofHost := func(f *fact) bool { return f.key != nil && f.key.host == h }
	mayBeBlocked := slices.ContainsFunc(m.all(factBlocked), func(b *fact) bool {
		lifted := slices.ContainsFunc(m.known(factUnblocked), func(u *fact) bool { return u.block == b })
		if lifted {
			return false
		}
		ofAccount := b.key == nil && b.text == h.account
		return ofHost(b) || ofAccount
	})
	if m.refusal(k) != "" || h.forked || h.mayBePurged || mayBeBlocked || slices.ContainsFunc(m.all(factRevoked), ofHost) {
		return false
	}
	if h.gone || !m.knowsNameIsFree(h) {
		return false
	}
	return m.certainlyOpen() || h.account != "" || slices.ContainsFunc(m.known(factApproved), func(in *fact) bool {
		return !in.mayNotAdmit && m.linked(in.key, k) && !slices.ContainsFunc(m.all(factForgotten), func(f *fact) bool { return ofHost(f) && f.order > in.order })
	})
}

// knowsNameIsFree reports whether the store knows of the end of each host that had h's name, under all its keys.
func (m *accessModel) knowsNameIsFree(h *modelHost) bool {
	for end := h.nameFreedBy; end != nil; end = end.key.host.nameFreedBy {
		if !m.store[end] || !m.linked(end.key, end.key.host.keys[0]) {
			return false
		}
	}
	return true
}

// mustWithhold reports whether an item must not be delivered to the recipient's key.
func (m *accessModel) mustWithhold(id string, recipient *hostKey) bool {
	return slices.ContainsFunc(m.known(factWithheld), func(f *fact) bool { return f.text == id && m.linked(f.key, recipient) })
}

// mustDeliver reports whether the operator never withheld an item or revoked its sender.
func (m *accessModel) mustDeliver(mail *modelMail) bool {
	return !mail.sender.host.mayBePurged &&
		!slices.ContainsFunc(m.all(factWithheld), func(f *fact) bool { return f.text == mail.id }) &&
		!slices.ContainsFunc(m.all(factRevoked), func(f *fact) bool { return f.key.host == mail.sender.host })
}
