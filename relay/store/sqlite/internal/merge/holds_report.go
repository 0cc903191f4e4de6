package merge

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxHoldGroups bounds the size of a receipt in the relay log.
const maxHoldGroups = 10

// holdGroup is the held items of one queue that have the same reason and history.
type holdGroup struct {
	target wire.PublicKey
	reason string
	last   revocation.LastAction
}

// describeHeldAgain sets Result.Holds if no replaced store shows which holds had ended. A release
// reaches the bucket's record only after some seconds, if at all, so any hold may have.
func (m *merger) describeHeldAgain() error {
	if m.replacedSchema >= 2 && m.replacedSupersedes("quarantine") {
		return nil
	}
	counts, err := m.countHeldAgain()
	if err != nil || len(counts) == 0 {
		return err
	}
	groups := slices.SortedFunc(maps.Keys(counts), func(a, b holdGroup) int {
		return cmp.Or(counts[b]-counts[a], slices.Compare(a.target[:], b.target[:]), cmp.Compare(a.reason, b.reason), cmp.Compare(a.last, b.last))
	})
	var listed []string
	total, others := 0, 0
	for i, g := range groups {
		total += counts[g]
		if i >= maxHoldGroups {
			others += counts[g]
			continue
		}
		text, err := m.describeHoldGroup(g, counts[g])
		if err != nil {
			return err
		}
		listed = append(listed, text)
	}
	if others > 0 {
		listed = append(listed, fmt.Sprintf("and %d more", others))
	}
	m.result.HeldAgain = 0 // Holds says more
	// The advice precedes the list, because a channel may shorten an alert.
	m.result.Holds = fmt.Sprintf("%s held again, because a release may have been lost; to see held mail, run agentmbx relay admin quarantine list --kind held; "+
		"if you had released it, run agentmbx relay admin quarantine release TARGET SEQ --reason TEXT; held: %s",
		display.PluralOf(total, "item is", "items are"), strings.Join(listed, ", "))
	return nil
}

// countHeldAgain leaves out damaged items, those that the replaced store still held, those that
// Result.Discarded counts, and a thief's, unless they are known to have been released.
func (m *merger) countHeldAgain() (map[holdGroup]int, error) {
	stillHeld := map[[32]byte]bool{}
	if m.replacedSchema >= 2 {
		err := m.replaced.Conn.Query(func(r tables.Row) error {
			stillHeld[r.Hash(0)] = true
			return nil
		}, "SELECT wire_hash FROM quarantine")
		if err != nil {
			return nil, err
		}
	}
	lastAction, err := m.record.LastActions()
	if err != nil {
		return nil, err
	}
	counts := map[holdGroup]int{}
	isStolen := tables.Memoize(m.isFromThief)
	var failed error
	err = m.tx.Quarantine(nil, func(h store.HeldItem) bool {
		discarded := h.Reason == store.WithheldCopy{Discarded: true}.Reason() || strings.HasPrefix(h.Reason, discardedReasonPrefix)
		if discarded || h.Actor == store.ActorIntegrity || stillHeld[h.Hash] {
			return true
		}
		g := holdGroup{target: h.Target, reason: h.Reason}
		stolen, stolenErr := isStolen(h.Sender)
		g.last, failed = lastAction(h.Item)
		if !stolen || g.last == revocation.Released {
			counts[g]++
		}
		failed = errors.Join(failed, stolenErr)
		return failed == nil
	})
	return counts, errors.Join(err, failed)
}

// isFromThief is readStolen for any of a host's keys.
func (m *merger) isFromThief(sender wire.PublicKey) (bool, error) {
	host, err := m.readMailHost(sender)
	if err != nil {
		return false, err
	}
	return m.readStolen(host.currentKey)
}

func (m *merger) describeHoldGroup(g holdGroup, count int) (string, error) {
	host, err := m.readMailHost(g.target)
	name := g.target.Fingerprint()
	if host.enrolment.Name != "" {
		name = fmt.Sprintf("%.64q", host.enrolment.Name)
	}
	history := ""
	switch g.last {
	case revocation.Released:
		history = ", since released"
	case revocation.Discarded:
		history = ", since discarded"
	}
	return fmt.Sprintf("%d for %s (reason %.60q%s)", count, name, g.reason, history), err
}
