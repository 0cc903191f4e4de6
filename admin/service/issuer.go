package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/leader"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Issuer fetches keys and deny lists from the accounts issuer of a hosted relay.
// Implementations must be safe for concurrent use.
type Issuer interface {
	// Refresh fetches the key set and returns a short description of the result.
	Refresh(ctx context.Context) (detail string, err error)
	// FetchDenials returns the issuer's deny token. It returns "" if there is no list
	// to fetch, or if the token is the one last passed to Taken.
	FetchDenials(ctx context.Context) (token string, err error)
	// Taken records that the relay has applied token.
	Taken(token string)
	// State returns the status of the issuer's keys.
	State() relay.IssuerState
}

// maxDenyListAge is how old the last successful fetch of the deny list may be before it is
// reported as a problem.
const maxDenyListAge = 10 * time.Minute

// issuerSync fetches the keys and the deny list of the accounts issuer, and reports on them.
type issuerSync struct {
	issuer  Issuer // nil without accounts, and in a command
	o       Options
	store   store.Store
	started time.Time
	// The last deny list that this process applied to a shared store, which the Issuer does
	// not return again. Only the deny job uses them.
	appliedToken, appliedEpoch string
}

// updateDenials pulls the issuer's deny list, if there is one, and removes expired denials.
// It removes them even if the pull fails.
func (i *issuerSync) updateDenials(ctx context.Context, _ *jobs.Task) (string, error) {
	detail, failed := i.pullDenials(ctx)
	pruned, err := i.o.Relay.PruneDenials(ctx)
	if err = errors.Join(failed, err); err != nil {
		return "", err
	}
	if pruned > 0 {
		detail = strings.TrimPrefix(fmt.Sprintf("%s; %s removed", detail, display.Plural(pruned, "expired denial")), "; ")
	}
	return detail, nil
}

func (i *issuerSync) pullDenials(ctx context.Context) (string, error) {
	if i.issuer == nil {
		return "", nil
	}
	epoch, err := leader.Epoch(ctx, i.store)
	if err != nil {
		return "", err
	}
	token, err := i.issuer.FetchDenials(ctx)
	if token == "" && epoch != i.appliedEpoch { // the store may have lost it
		token = i.appliedToken
	}
	if err != nil || token == "" {
		return "", err
	}
	r, err := i.o.Relay.ApplyDenyList(ctx, relay.SourceIssuerList, token)
	if err != nil {
		return "", fmt.Errorf("apply the deny list: %w", err)
	}
	i.issuer.Taken(token)
	if i.store.IsShared() {
		i.appliedToken, i.appliedEpoch = token, epoch
	}
	if r.Known {
		return "deny list unchanged", nil
	}
	return fmt.Sprintf("deny list applied: %d added", r.Added), nil
}

// keyState returns the state of the issuer's keys, or nil if there is no issuer.
func (i *issuerSync) keyState() *relay.IssuerState {
	if i.issuer == nil {
		return nil
	}
	st := i.issuer.State()
	if st.Keys == nil {
		st.Keys = []string{}
	}
	return &st
}

// listConditions returns the problems with the accounts issuer.
func (i *issuerSync) listConditions(s admin.Status) (found []health.Condition) {
	st := s.Issuer
	if st == nil {
		return nil
	}
	now := i.o.Now()
	fetchProblem := ""
	if st.Trouble != "" {
		fetchProblem = "the last fetch failed: " + st.Trouble
	}
	switch {
	case !st.Usable && len(st.Keys) == 0 && !st.FetchedAt.IsZero():
		found = append(found, health.IssuerNoKeys.When("enrolments and renewals are refused: the accounts issuer publishes no usable key; "+cmp.Or(fetchProblem, "check "+st.URL)))
	case !st.Usable:
		what := "were never fetched"
		switch {
		case st.FetchedAt.After(now):
			what = "have a fetch time in the future"
		case !st.FetchedAt.IsZero():
			what = fmt.Sprintf("were fetched %s ago, and expire after an hour", now.Sub(st.FetchedAt).Round(time.Minute))
		}
		text := "new hosts are refused: the keys of the accounts issuer " + what
		// st.URL is only where a fetch starts, and an issuer that uses discovery never serves
		// it. Mention it only if the cause is unknown.
		found = append(found, health.IssuerUnusable.When(text+"; "+cmp.Or(fetchProblem, "check that the relay can reach "+st.URL)))
	case fetchProblem != "":
		found = append(found, health.IssuerFailing.When(fmt.Sprintf("cannot fetch the keys of the accounts issuer since %s: %s", display.Time(st.TroubleAt), st.Trouble)))
	}
	if age, why := i.denyListAge(s); age > maxDenyListAge {
		text := fmt.Sprintf("the deny list has not been fetched for %s", age.Round(time.Minute))
		if why != "" {
			text += ": " + why
		}
		found = append(found, health.DenyListStale.When(text))
	}
	return found
}

// denyListAge returns the time since the deny list was last fetched, or since this process
// started if that is later. If the last fetch failed, it also returns the reason.
func (i *issuerSync) denyListAge(s admin.Status) (age time.Duration, why string) {
	j := s.Job(admin.JobDeny)
	if j == nil {
		return 0, ""
	}
	since := i.started
	if j.LastOK != nil && j.LastOK.StartedAt.After(since) {
		since = j.LastOK.StartedAt
	}
	if j.Last == nil {
		return i.o.Now().Sub(since), ""
	}
	if j.LastOK == nil || j.Last.ID != j.LastOK.ID {
		why = j.Last.Detail
	}
	return i.o.Now().Sub(since), why
}
