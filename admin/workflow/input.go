package workflow

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// The errors in this file start with the name of the input, which is the same for a command's
// flag and for a dialog's field.
func badInput(name, value string, err error) error {
	return errkind.Errorf(errkind.ErrBadRequest, "%s is %s: %v", name, describe.Input(value), err)
}

// ParseInvite parses "uses", a number, and "expires", a duration or a time.
func ParseInvite(uses, expires string, now time.Time) (a admin.CreateInviteAction, err error) {
	n, err := input.Int(uses)
	if err != nil || n < 1 || n > relay.MaxInviteUses {
		return a, badInput("uses", uses, fmt.Errorf("expected a number from 1 to %d", relay.MaxInviteUses))
	}
	seconds, err := parseInviteLife(expires, now)
	if err != nil {
		return a, err
	}
	return admin.CreateInviteAction{Uses: int(n), ExpiresIn: seconds}, nil
}

// ParseJobInvite is like [ParseInvite] for an invite for jobs.
func ParseJobInvite(expires string, now time.Time) (admin.CreateInviteAction, error) {
	seconds, err := parseInviteLife(expires, now)
	return admin.CreateInviteAction{Jobs: true, ExpiresIn: seconds}, err
}

func parseInviteLife(expires string, now time.Time) (seconds int64, err error) {
	end, err := input.Future(expires, now)
	if err != nil {
		return 0, badInput("expires", expires, err)
	}
	life := end.Sub(now)
	if life < time.Second || life > relay.MaxInviteLife {
		return 0, badInput("expires", expires, errors.New("expected 1s to 365d"))
	}
	return int64(life / time.Second), nil
}

// ParseToken parses the name of a new admin token and "expires", a duration, a time or "never".
func ParseToken(name, expires string, now time.Time) (a admin.CreateTokenAction, err error) {
	a = admin.CreateTokenAction{Name: input.Trim(name), NeverExpires: strings.EqualFold(input.Trim(expires), "never")}
	if a.NeverExpires {
		return a, nil
	}
	end, err := input.Future(expires, now)
	if err != nil {
		return a, badInput("expires", expires, fmt.Errorf("%w, or never", err))
	}
	life := end.Sub(now)
	if life < time.Second {
		return a, badInput("expires", expires, errors.New("must be in the future, or never"))
	}
	a.ExpiresIn = int64(life.Round(time.Second) / time.Second)
	return a, nil
}

// ParseQuota parses the limits "items" and "bytes". An empty one is 0, which keeps the limit.
func ParseQuota(items, bytes string) (q relay.Quota, err error) {
	if q.Items, err = parseLimit("items", items, input.Int); err != nil {
		return q, err
	}
	q.Bytes, err = parseLimit("bytes", bytes, func(s string) (int64, error) { return input.Bytes(s, 1) })
	return q, err
}

// ParseLimits is like [ParseQuota], and also parses an account's limit of hosts. The caller sets
// the result's QuotaAction.
func ParseLimits(items, bytes, hosts string) (a admin.SetQuotaAction, err error) {
	if a.Quota, err = ParseQuota(items, bytes); err != nil {
		return a, err
	}
	a.Hosts, err = parseLimit("hosts", hosts, input.Int)
	return a, err
}

func parseLimit(name, value string, parse func(string) (int64, error)) (int64, error) {
	if value == "" {
		return 0, nil
	}
	n, err := parse(value)
	if err == nil && n < 1 {
		err = errors.New(`a limit must be at least 1; "quotas unset" restores the default`)
	}
	if err != nil {
		return 0, badInput(name, value, err)
	}
	return n, nil
}
