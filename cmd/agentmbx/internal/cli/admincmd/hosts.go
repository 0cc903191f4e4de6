package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// findHost finds a host by name, fingerprint or key. If several hosts share a name and only
// one is not revoked, it returns that one. Any other ambiguity is an error.
func findHost(ctx context.Context, svc admin.Service, text string) (admin.Enrolment, error) {
	if strings.TrimSpace(text) == "" {
		return admin.Enrolment{}, cmdutil.Usage(fmt.Errorf("the host is empty: give a name, a fingerprint or a key"))
	}
	found, err := svc.Resolve(ctx, text)
	if err != nil {
		return admin.Enrolment{}, cmdutil.AdminError(err)
	}
	live := 0
	for _, h := range found {
		if h.RevokedAt.IsZero() {
			live++
		}
	}
	switch {
	case len(found) == 0:
		return admin.Enrolment{}, cmdutil.NotFound(fmt.Errorf("no host matches %s: see agentmbx relay admin enrolments", cmdutil.QuoteValue(text)))
	case len(found) == 1 || live == 1 && !isFingerprint(text): // Resolve lists live hosts first
		return found[0], nil
	}
	names := make([]string, len(found))
	for i, h := range found {
		names[i] = fmt.Sprintf("%s %s %s (%s)", h.Name, h.Fingerprint, h.Key, enrolmentState(h))
	}
	return admin.Enrolment{}, cmdutil.Usage(fmt.Errorf("%s matches several hosts: %s; use a fingerprint or key to choose one", cmdutil.QuoteValue(text), strings.Join(names, ", ")))
}

func isFingerprint(text string) bool {
	_, err := wire.ParseFingerprint(text)
	return err == nil
}

// findKey resolves a name, fingerprint or key to a key. A literal key need not be enrolled.
// Empty text yields the zero key.
func findKey(ctx context.Context, svc admin.Service, text string) (wire.PublicKey, error) {
	if text == "" {
		return wire.PublicKey{}, nil
	}
	if key, err := wire.ParsePublicKey(text); err == nil {
		return key, nil
	}
	h, err := findHost(ctx, svc, text)
	return h.Key, err
}

// findDenialHost resolves the host of a denial. A key or fingerprint need not be enrolled,
// because a host can be blocked before it enrols.
func findDenialHost(ctx context.Context, svc admin.Service, text string) (admin.Host, error) {
	fp, err := wire.ParseFingerprint(text)
	if key, bad := wire.ParsePublicKey(text); bad == nil {
		fp, err = key.Fingerprint(), nil
	}
	if err != nil {
		h, err := findHost(ctx, svc, text)
		return h.Host, err
	}
	found, err := svc.Resolve(ctx, text)
	if err != nil {
		return admin.Host{}, cmdutil.AdminError(err)
	}
	for _, h := range found {
		if h.Fingerprint == fp {
			return h.Host, nil
		}
	}
	return admin.Host{Fingerprint: fp}, nil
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
