package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// This file finds the hosts that have not collected mail since a rekey. A host refuses the relay until its
// owner confirms the new key, but goes on asking for the relay's info, so its last-seen time shows nothing.

// rekeyStepHosts is how many hosts one survey examines.
const rekeyStepHosts = 1000

func init() {
	registerStoreCheck((*survey).checkRekey)
	registerAcknowledgement(health.KeyUnconfirmed, (*Local).acknowledgeRekey)
	registerAcknowledgement(health.KeyRefused, (*Local).acknowledgeRekey)
}

// rekeyScan finds the first unconfirmed hosts by name. A host that has confirmed the key stays confirmed, so each
// survey checks only those that were found, and continues after the last that was examined.
//
// Surveys share a rekeyScan, so it is never modified.
type rekeyScan struct {
	epoch    string
	found    []store.Enrolment // at most one more than a condition names
	last     *store.Enrolment
	finished bool
}

func (s *survey) checkRekey(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	p, err := s.l.o.Relay.NewPresenceReader(r)
	if err != nil {
		return err
	}
	rekey, err := p.LastRekey()
	if err != nil || rekey.IsZero() || s.inherited.includes(rekey) {
		return err
	}
	acknowledged, err := store.StateJSON[time.Time](r, state.RekeySeen)
	if err != nil || acknowledged.Equal(rekey) {
		return err
	}
	old := s.l.rekeyScan.Load()
	scan := *cmp.Or(old, &rekeyScan{})
	if scan.epoch != s.Epoch {
		scan = rekeyScan{epoch: s.Epoch}
	}
	if err := scan.advance(r, p, rekey); err != nil {
		return err
	}
	s.l.rekeyScan.CompareAndSwap(old, &scan) // a concurrent survey may have taken the same step
	if len(scan.found) == 0 {
		if !scan.finished {
			s.unsettled = append(s.unsettled, health.KeyUnconfirmed)
		}
		return nil
	}
	s.add(s.describeUnconfirmed(scan.found))
	hadTime := p.IsSettled() || s.ledger.IsOpen(health.KeyRefused.If(true))
	if hadTime && !p.IsKeyInUse(s.Fingerprint) {
		s.add(health.KeyRefused.When(health.KeyRefused.Summary + "; on each host, " + s.adviseConfirming()))
	}
	return nil
}

func (scan *rekeyScan) advance(r store.Reader, p *relay.PresenceReader, rekey time.Time) error {
	var candidates []store.Enrolment
	for _, was := range scan.found {
		key, errKey := r.CurrentKey(was.Key)
		e, errEnrolment := r.Enrolment(key)
		if err := cmp.Or(errKey, translateNotFound(errEnrolment, nil)); err != nil {
			return err
		}
		if errEnrolment == nil {
			candidates = append(candidates, e)
		}
	}
	scan.found = nil
	if _, err := scan.examine(r, p, rekey, candidates); err != nil {
		return err
	}
	if scan.finished || len(scan.found) > maxNamedHosts {
		return nil
	}
	next, more, err := readBatch(rekeyStepHosts, func(each func(store.Enrolment) bool) error {
		return r.SearchEnrolments(store.EnrolmentQuery{Live: true}, scan.last, each)
	})
	if err != nil {
		return err
	}
	n, err := scan.examine(r, p, rekey, next)
	if n > 0 {
		scan.last = new(next[n-1])
	}
	scan.finished = !more && n == len(next)
	return err
}

// examine adds the unconfirmed hosts of list until enough are found, and returns how many it has examined.
func (scan *rekeyScan) examine(r store.Reader, p *relay.PresenceReader, rekey time.Time, list []store.Enrolment) (int, error) {
	store.PrefetchEach(r, list, func(e store.Enrolment) { _, _ = p.IsUnconfirmed(e, rekey) })
	for i, e := range list {
		if len(scan.found) > maxNamedHosts {
			return i, nil
		}
		unconfirmed, err := p.IsUnconfirmed(e, rekey)
		if err != nil {
			return i, err
		}
		isListed := slices.ContainsFunc(scan.found, func(other store.Enrolment) bool { return other.Key == e.Key })
		if unconfirmed && !isListed {
			scan.found = append(scan.found, e)
		}
	}
	return len(list), nil
}

func (s *survey) describeUnconfirmed(hosts []store.Enrolment) health.Condition {
	var names []string
	for _, e := range hosts[:min(len(hosts), maxNamedHosts)] {
		names = append(names, labelHost(e.Name, e.Key))
	}
	list := strings.Join(names, ", ")
	if len(hosts) > len(names) {
		list += " and others, which agentmbx relay admin hosts --unconfirmed lists"
	}
	return health.KeyUnconfirmed.When(fmt.Sprintf("%s: %s; on each of them, %s", health.KeyUnconfirmed.Summary, list, s.adviseConfirming()))
}

func (s *survey) adviseConfirming() string {
	url, advice := cmp.Or(s.findSetup(), &admin.Setup{}).PublicURL, "run: "
	if url == "" {
		advice = "run this with the relay's URL: "
	}
	return advice + admin.ConfirmKeyCommand(url, s.Fingerprint)
}

// acknowledgeRekey ends the conditions KeyUnconfirmed and KeyRefused until the next rekey.
func (l *Local) acknowledgeRekey(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	c, _, err := l.findActive(ctx, health.Lookup(a.ID), "the condition "+a.ID)
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	return l.dismiss(ctx, a, func(tx store.Tx) (health.Condition, error) {
		p, err := l.o.Relay.NewPresenceReader(tx)
		if err != nil {
			return c, err
		}
		rekey, err := p.LastRekey()
		return c, cmp.Or(err, store.SetStateJSON(tx, state.RekeySeen, rekey))
	})
}
