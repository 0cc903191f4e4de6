package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostFinder resolves a current or former name, fingerprint or key to one host. It reports
// on stderr when it follows a former one.
type hostFinder struct {
	// Each field makes more hosts count when a name is checked for ambiguity.
	applicants bool // pending and approved keys
	revoked    bool // revoked hosts, even if a live one matches
}

var (
	findHostToChange = hostFinder{applicants: true}.find      // for an action
	findKeyToChange  = hostFinder{applicants: true}.findOrKey // for an action that needs no enrolment
)

// findHost finds a host to show. It reports nothing, because the host's history follows.
func findHost(ctx context.Context, svc admin.API, text string) (admin.Enrolment, error) {
	return hostFinder{}.find(ctx, cmdutil.Streams{Err: io.Discard}, svc, text)
}

func (f hostFinder) find(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (h admin.Enrolment, err error) {
	if text = strings.TrimSpace(text); text == "" {
		return h, errkind.Usage(fmt.Errorf("the host is empty: give a name, a fingerprint or a key"))
	}
	found, err := svc.Resolve(ctx, text)
	if err != nil {
		return h, errkind.FromAdmin(err)
	}
	if len(found) == 0 {
		return h, errkind.NotFound(fmt.Errorf("no host matches %s: see agentmbx relay admin hosts", cmdutil.QuoteValue(text)))
	}
	fp := fingerprintOf(text)
	byName := fp == ""
	if live := slices.DeleteFunc(slices.Clone(found), admin.Enrolment.IsRevoked); byName && !f.revoked && len(live) == 1 {
		found = live
	}
	h = found[0]
	var candidates []string
	for _, c := range found {
		candidates = append(candidates, fmt.Sprintf("%s %s %s (%s)", c.Name, c.Fingerprint, c.Key, enrolmentState(c)))
	}
	if f.applicants && byName {
		for _, j := range h.HistoryOrZero().Namesakes {
			candidates = append(candidates, fmt.Sprintf("%s %s %s (%s)", j.Name, j.Fingerprint, j.Key, j.State))
		}
	}
	if len(candidates) > 1 {
		return admin.Enrolment{}, errkind.Usage(fmt.Errorf("%s matches several hosts: %s; use a fingerprint or key to choose one", cmdutil.QuoteValue(text), strings.Join(candidates, ", ")))
	}
	current := cmp.Or(h.RotatedTo, h.Host)
	if fp != current.Fingerprint && !strings.EqualFold(text, current.Name) {
		fmt.Fprintf(e.Err, "%s is a former name or key of the host that is now %s\n", cmdutil.QuoteValue(text), cmdutil.Printable(hostLabel(current)))
	}
	return h, nil
}

// fingerprintOf returns the fingerprint of a key or a fingerprint, and otherwise "".
func fingerprintOf(text string) string {
	if key, err := wire.ParsePublicKey(text); err == nil {
		return key.Fingerprint()
	}
	fp, _ := wire.ParseFingerprint(text) // "" on failure
	return fp
}

// findKey resolves the host of a filter. A literal key need not be enrolled, and empty text
// yields the zero key.
func findKey(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (wire.PublicKey, error) {
	if text == "" {
		return wire.PublicKey{}, nil
	}
	h, err := hostFinder{}.findOrKey(ctx, e, svc, text)
	return h.Key, err
}

// findOrKey is like find but also accepts a key that is not enrolled.
func (f hostFinder) findOrKey(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Enrolment, error) {
	h, err := f.find(ctx, e, svc, text)
	if key, bad := wire.ParsePublicKey(text); bad == nil && errkind.Of(err) == errkind.KindNotFound {
		return admin.Enrolment{Host: admin.Host{Key: key, Fingerprint: key.Fingerprint()}}, nil
	}
	return h, err
}

// findDenialHost resolves the host of a denial. A key or fingerprint need not be enrolled,
// because a host can be blocked before it enrols.
func findDenialHost(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Host, error) {
	h, err := findHostToChange(ctx, e, svc, text)
	if fp := fingerprintOf(text); fp != "" && errkind.Of(err) == errkind.KindNotFound {
		return admin.Host{Fingerprint: fp}, nil
	}
	return cmp.Or(h.RotatedTo, h.Host), err
}

func enrolmentState(h admin.Enrolment) string {
	switch {
	case !h.RevokedAt.IsZero():
		return admin.StateRevoked
	case h.Denial != nil || h.AccountBlocked:
		return admin.StateBlocked
	}
	return admin.StateLive
}

// hostLabel formats a host as "name (fingerprint)".
func hostLabel(h admin.Host) string {
	return fmt.Sprintf("%s (%s)", cmp.Or(h.Name, "-"), h.Fingerprint)
}
