package relay

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// HostLimit is an account's limit of hosts and its usage. It is zero if there is no limit.
type HostLimit struct {
	Used   int64 `json:"used"` // enrolled hosts that the issuer has not denied
	Limit  int64 `json:"limit"`
	Custom int64 `json:"custom,omitempty"` // the limit that the operator set; 0 selects the default
}

// hostLimit returns the effective limit of an account's hosts, and how many count against it.
func (r *Control) hostLimit(v store.Reader, account string) (HostLimit, error) {
	l, err := r.readHostLimit(v, account)
	if err != nil || l.Limit == 0 {
		return l, err
	}
	hosts, err := v.AccountHosts(account)
	if err != nil {
		return l, err
	}
	denied, err := deniedKeys(v, hosts, r.now())
	l.Used = int64(len(hosts) - len(denied))
	return l, err
}

// readHostLimit is hostLimit without the usage.
func (r *Relay) readHostLimit(v store.Reader, account string) (HostLimit, error) {
	custom, _, err := readPolicy[customQuota](v, state.PolicyAccountQuota, accountPrefix+account)
	return HostLimit{Limit: cmp.Or(custom.Hosts, r.limits.Load().AccountHosts), Custom: custom.Hosts}, err
}

// deniedKeys returns the keys of the hosts that the issuer has denied.
func deniedKeys(v store.Reader, hosts []store.Enrolment, now time.Time) (keys []wire.PublicKey, err error) {
	store.PrefetchEach(v, hosts, func(e store.Enrolment) { _, _ = issuerDenied(v, e, now) })
	for _, e := range hosts {
		if denied, err := issuerDenied(v, e, now); err != nil {
			return nil, err
		} else if denied {
			keys = append(keys, e.Key)
		}
	}
	return keys, nil
}

func isDisplaced(v store.Reader, key wire.PublicKey) (bool, error) {
	_, displaced, err := readPolicy[struct{}](v, state.PolicyDisplaced, key.String())
	return displaced, err
}

// hasSlot reports whether e already counts as a host of its account, or replaces one that does.
// was is the current enrolment of its key.
func hasSlot(v store.Reader, was, e store.Enrolment, now time.Time) (bool, error) {
	displaced, errDisplaced := isDisplaced(v, e.Key)
	lost, errLost := lostSignIn(v, e.Key)
	if err := cmp.Or(errDisplaced, errLost); err != nil {
		return false, err
	}
	if !displaced && cmp.Or(was.Account, lost.Account) == e.Account {
		return true, nil
	}
	old, err := hostToReplace(v, e, now)
	if err != nil || old.IsZero() {
		return false, err
	}
	displaced, err = isDisplaced(v, old)
	return !displaced, err
}

// checkHostLimit refuses a host that is new to a full account. It returns the denied hosts that
// must give up their slots for it.
func (r *Relay) checkHostLimit(v store.Reader, was, e store.Enrolment) (displace []wire.PublicKey, err error) {
	if e.Account == "" {
		return nil, nil
	}
	if has, err := hasSlot(v, was, e, r.now()); err != nil || has {
		return nil, err
	}
	l, err := r.readHostLimit(v, e.Account)
	if err != nil || l.Limit == 0 {
		return nil, err
	}
	others, err := v.AccountHosts(e.Account)
	others = slices.DeleteFunc(others, func(o store.Enrolment) bool { return o.Key == e.Key })
	excess := len(others) + 1 - int(l.Limit)
	if err != nil || excess <= 0 {
		return nil, err
	}
	denied, err := deniedKeys(v, others, r.now())
	if err != nil {
		return nil, err
	}
	if len(denied) < excess {
		return nil, Grant{Code: wire.ReasonAccountFull, Reason: fmt.Sprintf("this account has reached its limit of %s: "+
			"run agentmbx leave on another host, revoke one at the accounts issuer, or ask the relay's operator to raise the limit",
			display.Plural(l.Limit, "host"))}.refusalError()
	}
	store.PrefetchEach(v, denied, func(key wire.PublicKey) { _, _ = isDisplaced(v, key) })
	for _, key := range denied {
		switch displaced, err := isDisplaced(v, key); {
		case err != nil:
			return nil, err
		case displaced:
			excess--
		default:
			displace = append(displace, key)
		}
	}
	return displace[:max(excess, 0)], nil
}

// takeSlot gives e a slot in its account. A renewal writes nothing.
func (tx *txn) takeSlot(was, e store.Enrolment) error {
	displace, err := tx.r.checkHostLimit(tx, was, e)
	if err != nil {
		return err
	}
	for _, key := range displace {
		if err := tx.setPolicy(state.PolicyDisplaced, key.String(), struct{}{}); err != nil {
			return err
		}
	}
	if e.Account == "" {
		return nil
	}
	if displaced, err := isDisplaced(tx, e.Key); err != nil || !displaced {
		return err
	}
	return tx.removePolicy(state.PolicyDisplaced, e.Key.String())
}
