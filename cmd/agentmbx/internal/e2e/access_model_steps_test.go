package e2e

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// modelSteps lists the steps with their relative frequencies. After changing it, or the random
// choices of a step, you may have to choose new quickSeeds.
var modelSteps = []struct {
	weight int
	run    func(*scenario) bool
}{
	{6, (*scenario).addHost},
	{6, (*scenario).inviteHost},
	{2, (*scenario).approveAgain},
	{12, (*scenario).rotate},
	{10, (*scenario).useForgottenRotation},
	{2, (*scenario).rename},
	{1, (*scenario).impersonate},
	{4, (*scenario).returnHost},
	{3, (*scenario).sendMail},
	{10, (*scenario).revoke},
	{12, (*scenario).revokeInvited},
	{3, (*scenario).block},
	{3, (*scenario).blockAccount},
	{3, (*scenario).unblock},
	{3, (*scenario).forget},
	{3, (*scenario).purge},
	{5, (*scenario).hold},
	{6, (*scenario).discard},
	{10, (*scenario).leave},
	{14, (*scenario).replaceLostHost},
	{14, (*scenario).floodBystanders},

	// These take most of the time.
	{3, (*scenario).backUp},
	{3, (*scenario).restart},
	{4, (*scenario).restore},
	{6, (*scenario).restoreRunning},
	{7, (*scenario).rollBack},
	{3, (*scenario).loseVolume},
	{1, (*scenario).rekey},
	{2, (*scenario).migrate},
	{2, (*scenario).openOrClose},
	{1, (*scenario).addReplica},
	{10, (*scenario).emptyDatabase},
	{2, (*scenario).moveMachine},
	{5, (*scenario).bootRetired},
	{25, (*scenario).loseStoreAfterBoot},
	{1, (*scenario).takeOver},
	{6, (*scenario).copyHome},
	{20, (*scenario).useHome},
}

func (s *scenario) randomStep() func(*scenario) bool {
	var steps []func(*scenario) bool
	for _, step := range modelSteps {
		for range step.weight {
			steps = append(steps, step.run)
		}
	}
	return s.pick(steps)
}

// act runs an admin action and reports whether it succeeded. Unless it is required, the relay
// may refuse it or not find its subject.
func (s *scenario) act(required bool, args ...string) (commandResult, bool) {
	s.t.Helper()
	got := s.relay.online(slices.Concat([]string{"admin"}, args, []string{"--reason", "test", "--yes", "--json"})...)
	excused := !required && slices.Contains([]int{cmdutil.CodeUsage, cmdutil.CodeRefused, cmdutil.CodeNotFound}, got.code)
	if got.code != 0 && !excused {
		s.t.Fatalf("%q: got exit code %d\n%s%s", args, got.code, got.out, got.errw)
	}
	if got.code != 0 {
		s.logf("  exit code %d: %s", got.code, strings.TrimSpace(got.errw))
	}
	return got, got.code == 0
}

// accountOr returns account if the scenario uses accounts, and otherwise "".
func (s *scenario) accountOr(account string) string {
	if s.private != accountAuthority {
		return ""
	}
	return account
}

func (s *scenario) newHost() *hostKey {
	account := s.pick([]string{"acme", "acme", "zeta", "zeta", ""})
	h := newModelHost(fmt.Sprint("host", len(s.hosts)), s.accountOr(account))
	s.hosts = append(s.hosts, h)
	s.logf("%s is new, with account %q", h.current(), h.account)
	return h.current()
}

// senderKeys returns every key of the hosts other than the recipient.
func (s *scenario) senderKeys() (keys []*hostKey) {
	for _, h := range s.hosts[1:] {
		keys = append(keys, h.keys...)
	}
	return keys
}

// unrevokedKeys returns the senders' keys that the relay does not know to be revoked.
func (s *scenario) unrevokedKeys() []*hostKey {
	return matching(s.senderKeys(), func(k *hostKey) bool { return s.model.refusal(k) != isRevoked })
}

// pickKey returns one of unrevokedKeys, or nil.
func (s *scenario) pickKey() *hostKey { return s.pick(s.unrevokedKeys()) }

// addHost adds a host, which enrols in the next check.
func (s *scenario) addHost() bool {
	k := s.newHost()
	if s.model.authority() != approvalAuthority {
		return true
	}
	s.checkRefused(k, isNotLetIn) // makes it pending
	s.approve(k, s.pick([]string{k.Name, k.Pub().Fingerprint(), k.Pub().String()}))
	if s.enrolAs(k, "unseen", "") == nil {
		s.t.Fatalf("%s can enrol under a name that the operator did not approve", k)
	}
	return true
}

func (s *scenario) approve(k *hostKey, text string) {
	s.logf("approve %s", k)
	got, ok := s.act(len(k.host.keys) == 1 && !k.host.forked && s.model.refusal(k) == isNotLetIn, "enrolments", "approve", text)
	if ok && decode[admin.ApprovalResult](s.t, got).Hosts[0].Changed {
		s.model.add(fact{kind: factApproved, key: k})
	}
}

// approveAgain approves any key of an existing host. That must not undo a block or a revocation.
func (s *scenario) approveAgain() bool {
	if s.private != approvalAuthority {
		return false
	}
	k := s.pick(s.pick(s.hosts[1:]).keys)
	s.approve(k, k.Pub().String())
	return true
}

func outcome(err error) string {
	if err != nil {
		return err.Error()
	}
	return "accepted"
}

func (s *scenario) rotate() bool {
	k := s.pick(s.hosts).current()
	if k.host.gone || s.model.refusal(k) != "" || !s.isServed(k) {
		return false
	}
	required := s.model.mustAdmit(k)
	if err := s.rotateFrom(k); err != nil && required {
		s.t.Fatalf("%s cannot rotate, although it was let in: %v", k, err)
	}
	return true
}

func (s *scenario) rotateFrom(k *hostKey) error {
	h, next := k.host, k.host.newKey(k)
	err := s.rotateTo(next)
	s.logf("%s rotates to %s: %s", k, next, outcome(err))
	if err == nil {
		h.forked = h.forked || k != h.current()
		h.keys = append(h.keys, next)
	}
	return err
}

// useForgottenRotation has a host exploit a rotation that a recovery lost. It rotates the old key
// again, or enrols the new key without repeating the rotation.
func (s *scenario) useForgottenRotation() bool {
	keys := matching(s.senderKeys(), func(k *hostKey) bool { return k.parent != nil && !s.model.knowsRotationTo(k) })
	switch k := s.pick(keys); {
	case k == nil || k.host.gone:
		return false
	case s.chance(50) && s.model.refusal(k.parent) == "":
		_ = s.rotateFrom(k.parent) // the relay may have lost the enrolment too
	case s.model.refusal(k) == "":
		s.logf("%s enrols without repeating its rotation: %s", k, outcome(s.enrolKey(k, "")))
	default:
		return false
	}
	return true
}

// rename enrols a host again under a new name, which a private relay may refuse.
func (s *scenario) rename() bool {
	k := s.pickKey()
	if k == nil || k.host.gone || s.model.refusal(k) != "" || !s.isServed(k) {
		return false
	}
	name := fmt.Sprintf("%s-%d", k.Name, len(k.host.names))
	err := s.enrolAs(k, name, "")
	s.logf("%s enrols as %s: %s", k, name, outcome(err))
	if err == nil {
		k.host.names = append(k.host.names, name)
	}
	return true
}

// impersonate has a new host enrol, or ask to, under the name of another.
func (s *scenario) impersonate() bool {
	k := s.pickKey()
	if k == nil || !s.isServed(k) {
		return false
	}
	name := s.servedName(k)
	k.host.nameShared = true
	impostor := newModelHost(name, s.accountOr(fmt.Sprint("impostor", len(s.events))))
	s.logf("another host enrols as %s: %s", name, outcome(s.enrolKey(impostor.current(), "")))
	if _, ok := s.act(false, "enrolments", "revoke", name); ok {
		s.t.Fatalf("the ambiguous name %s was revoked", name)
	}
	return true
}

func (s *scenario) returnHost() bool {
	h := s.pick(matching(s.hosts, func(h *modelHost) bool { return h.away }))
	if h != nil {
		s.logf("%s is back", h.current())
		h.away = false
	}
	return h != nil
}

// sendMail writes a message, which is pushed in the next check.
func (s *scenario) sendMail() bool {
	k := s.pickKey()
	if k == nil || !s.isServed(k) {
		return false
	}
	s.logf("%s writes message %d", k, len(s.mail))
	s.mail = append(s.mail, s.newMail(k))
	return true
}

func (s *scenario) revoke() bool {
	k := s.pickKey()
	if k != nil {
		s.revokeKey(k, s.chance(35))
	}
	return k != nil
}

// revokeKey revokes a host by a current or former key, fingerprint or name.
func (s *scenario) revokeKey(k *hostKey, stolen bool) {
	h, target := k.host, s.model.newest(k)
	text, how := s.pick([]string{k.Pub().String(), k.Pub().Fingerprint()}), k.label
	required := s.isServed(target) && !h.forked
	byName := !h.nameShared && s.chance(30)
	if byName {
		text = s.pick(h.names)
		how = "the name " + text
		required = required && text == s.servedName(target) && s.model.oldest(target) == h.keys[0] && target == h.current()
	}
	args := []string{"enrolments", "revoke", text}
	if stolen {
		args, how = append(args, "--stolen"), how+" as stolen"
	}
	queued, successors := s.deliverable(), s.announcedSuccessors(k)
	s.logf("revoke %s", how)
	got, ok := s.act(required, args...)
	if !ok {
		return
	}
	if byName {
		k, successors = s.keyOf(h, decode[admin.HostResult](s.t, got).Enrolment.Key), nil
	} else if required && k != target {
		s.reach(revokedByFormerKey)
	}
	for _, revoked := range append(successors, k) {
		s.model.add(fact{kind: factRevoked, key: revoked})
	}
	for _, item := range queued {
		sentByHost := slices.ContainsFunc(h.keys, func(sender *hostKey) bool { return sender.Pub().String() == item.Sender && s.model.linked(sender, k) })
		if stolen && sentByHost {
			s.model.add(fact{kind: factWithheld, key: s.recipient.current(), text: item.ID})
		}
	}
	if stolen {
		s.checkNamedInvites(k, got)
	}
}

// announcedSuccessors returns the successors of k that the relay reports to peers. They
// include rotations that it knows only because the host published them.
func (s *scenario) announcedSuccessors(k *hostKey) (keys []*hostKey) {
	records, _, err := s.relay.client.Rotations(s.t.Context(), s.recipient.current().caller(), []wire.PublicKey{k.Pub()})
	if err != nil {
		s.t.Fatalf("look up the rotations of %s: %v", k, err)
	}
	for _, record := range records {
		rotation, err := wire.ParseRotation(record)
		if err != nil {
			s.t.Fatal(err)
		}
		keys = append(keys, s.keyOf(k.host, rotation.NewPub))
	}
	return keys
}

// keyOf returns the key of h that a response names.
func (s *scenario) keyOf(h *modelHost, public wire.PublicKey) *hostKey {
	i := slices.IndexFunc(h.keys, func(k *hostKey) bool { return k.Pub() == public })
	if i < 0 {
		s.t.Fatalf("the relay takes %s for the key %s of another host", h.current(), public)
	}
	return h.keys[i]
}

// resolvedKey returns the key that an action on k applied to, which must not be a former one.
func (s *scenario) resolvedKey(k *hostKey, public wire.PublicKey) *hostKey {
	resolved := s.keyOf(k.host, public)
	if s.model.newest(resolved) != resolved {
		s.t.Fatalf("the action on %s applied to the former key %s", k, resolved)
	}
	return resolved
}

// block blocks a host by a current or former key.
func (s *scenario) block() bool {
	k := s.pickKey()
	if k == nil || s.model.refusal(s.model.newest(k)) != "" {
		return false
	}
	s.logf("block %s", k)
	if got, ok := s.act(s.isServed(s.model.newest(k)), "enrolments", "block", k.Pub().String()); ok {
		s.model.add(fact{kind: factBlocked, key: s.resolvedKey(k, decode[admin.HostResult](s.t, got).Enrolment.Key)})
	}
	return true
}

func (s *scenario) blockAccount() bool {
	k := s.pickKey()
	if k == nil || k.host.account == "" || s.model.refusal(k) != "" {
		return false
	}
	s.logf("block the account %s", k.host.account)
	s.act(true, "accounts", "block", k.host.account)
	s.model.add(fact{kind: factBlocked, text: k.host.account})
	return true
}

func (s *scenario) unblock() bool {
	b := s.pick(s.model.activeBlocks())
	if b == nil {
		return false
	}
	args, label := []string{"accounts", "unblock", b.text}, b.text
	if b.key != nil {
		args, label = []string{"enrolments", "unblock", b.key.Pub().String()}, b.key.label
	}
	s.logf("unblock %s", label)
	if _, ok := s.act(false, args...); ok {
		s.model.add(fact{kind: factUnblocked, block: b})
	}
	return true
}

// forget removes an enrolment. The relay refuses if the host's queue has a notice.
func (s *scenario) forget() bool {
	k := s.pickKey()
	if k == nil {
		return false
	}
	s.logf("forget %s", k)
	if got, ok := s.act(false, "enrolments", "forget", k.Pub().String()); ok {
		s.model.add(fact{kind: factForgotten, key: s.resolvedKey(k, decode[admin.HostsResult](s.t, got).Outcomes[0].Key)})
		k.host.away = s.chance(60)
	}
	return true
}

// purge blocks an account and revokes its enrolled hosts.
func (s *scenario) purge() bool {
	k := s.pickKey()
	if k == nil || k.host.account == "" || s.model.authority() != accountAuthority || !s.isServed(k) {
		return false
	}
	s.purgeAccount(k.host.account)
	return true
}

func (s *scenario) purgeAccount(account string) {
	for _, h := range matching(s.hosts, func(h *modelHost) bool { return h.account == account }) {
		h.mayBePurged = true
		for _, served := range matching(h.keys, s.isServed) {
			s.model.add(fact{kind: factRevoked, key: served})
		}
	}
	s.logf("purge the account %s", account)
	s.act(true, "accounts", "purge", account)
	s.model.add(fact{kind: factBlocked, text: account})
}

func (s *scenario) mailNumber(id string) int {
	return slices.IndexFunc(s.mail, func(m *modelMail) bool { return m.id == id })
}

func (s *scenario) hold() bool {
	item, target := s.pick(s.deliverable()), s.recipient.current()
	if item.ID == "" {
		return false
	}
	s.logf("hold message %d", s.mailNumber(item.ID))
	s.act(true, "items", "hold", target.Pub().String(), strconv.FormatInt(item.Seq, 10))
	s.model.add(fact{kind: factWithheld, key: target, text: item.ID})
	return true
}

// heldItems returns the recipient's held items.
func (s *scenario) heldItems() (held []admin.Item) {
	for _, entry := range decode[struct{ Items []struct{ Item admin.Item } }](s.t, s.relay.online("admin", "quarantine", "list", "--kind", "held", "--all", "--json")).Items {
		if entry.Item.Target == s.recipient.current().Pub() {
			held = append(held, entry.Item)
		}
	}
	return held
}

func (s *scenario) discard() bool {
	target, held := s.recipient.current(), s.heldItems()
	if len(held) == 0 {
		return false
	}
	slices.SortFunc(held, func(a, b admin.Item) int { return cmp.Compare(s.mailNumber(a.ID), s.mailNumber(b.ID)) })
	item := s.pick(held)
	s.logf("discard message %d", s.mailNumber(item.ID))
	s.act(true, "quarantine", "discard", target.Pub().String(), strconv.FormatInt(item.Seq, 10))
	s.model.add(fact{kind: factWithheld, key: target, text: item.ID})
	return true
}
