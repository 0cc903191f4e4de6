package railwaysetup

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// state says how far a service has been set up.
type state string

const (
	blank         state = "blank"     // new, with no key or authority from its owner
	withKey       state = "key"       // never deployed; the key may be that of a relay to recover
	withAuthority state = "authority" // never deployed
	hasRelay      state = "relay"
	unknown       state = "unknown"
)

// findState always returns a state. If that would depend on the service's deployments, and they
// cannot be listed, it goes by the variables alone and also returns the reason.
func (s Service) findState(ctx context.Context) (state, error) {
	key, authority := s.Has(EnvKey), s.Has(EnvAuthority)
	switch {
	case s.count(isUnfinished) > 0:
		return blank, nil
	case authority && s.count(isKeyOrInit) > 0:
		return hasRelay, nil
	}
	total, failed, err := countDeployments(ctx)
	isUnused := err == nil && total == 0 && s.count(isRecovery) == 0
	switch {
	case isUnused && key:
		return withKey, nil
	case isUnused && authority:
		return withAuthority, nil
	case isUnused:
		return blank, nil
	case key, authority, total > failed, total >= deploymentsListed:
		return hasRelay, err
	case s.count(isSetting) == s.count(isFromConfig):
		// Failed deployments prove nothing. A new service with a source has one at once.
		return blank, err
	}
	return unknown, err
}

// CheckState returns the refusal that any plan would give, so that no question is asked in vain.
func (s Service) CheckState() error {
	if s.state != unknown {
		return nil
	}
	return errkind.Refused(errors.Join(errors.New(nothingChanged+mayHaveRelay), s.historyErr))
}

// deploymentsListed is the most that the Railway CLI lists by default.
const deploymentsListed = 20

func countDeployments(ctx context.Context) (total, failed int, err error) {
	deployments, err := listDeployments(ctx)
	for _, d := range deployments {
		if d.Status == "FAILED" {
			failed++
		}
	}
	return len(deployments), failed, err
}

// scriptState does the work of [Service.findState]. It is a format for deploymentsListed.
var scriptState = `find_state() {
  has '` + isUnfinished + `' && { state=blank; return; }
  has '` + anyOf(EnvAuthority) + `' && has '` + isKeyOrInit + `' && { state=relay; return; }
  state=blank
  has '` + anyOf(EnvKey) + `' && state=key
  has '` + anyOf(EnvAuthority) + `' && state=authority
  deployments=$(railway deployment list --json < /dev/null) || deployments=
  deployments=$(printf %%s "$deployments" | tr -d '[:space:]' | sed -n '/^\[.*]$/p')
  [ "$deployments" = '[]' ] && ! has '` + isRecovery + `' && return
  with_status() { printf '%%s\n' "$deployments" | grep -o "\"status\":\"$1" | grep -c .; }
  if [ $state != blank ] || [ "$(with_status '')" != "$(with_status FAILED)" ] || [ "$(with_status '')" -ge %d ]; then
    state=relay
  elif [ "$(count '` + isSetting + `')" != "$(count '` + isFromConfig + `')" ]; then
    state=unknown
  fi
}
find_state
`
