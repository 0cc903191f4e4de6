package workflow

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// resolver is an admin service in which any text resolves to the same hosts.
type resolver struct {
	admin.API
	found []admin.Enrolment
}

func (r resolver) Resolve(context.Context, string) ([]admin.Enrolment, error) { return r.found, nil }

func (resolver) JoinRequests(context.Context, admin.JoinFilter) (none admin.Page[relay.JoinRequest], err error) {
	return none, nil
}

func TestFindHost(t *testing.T) {
	host := func(name string, revoked bool) admin.Enrolment {
		h := admin.Enrolment{Host: admin.Host{Key: wiretest.NewHost(name).Pub(), Name: name}}
		h.Fingerprint = h.Key.Fingerprint()
		if revoked {
			h.RevokedAt = time.Now()
		}
		return h
	}
	live, other, past := host("laptop", false), host("laptop", false), host("laptop", true)
	tests := []struct {
		name  string
		text  string
		found []admin.Enrolment
		want  error
	}{
		{"one", "laptop", []admin.Enrolment{live}, nil},
		{"a revoked one alone", "laptop", []admin.Enrolment{past}, nil},
		{"one that is live", "laptop", []admin.Enrolment{live, past}, nil},
		{"two that are live", "laptop", []admin.Enrolment{live, other, past}, errkind.ErrBadRequest},
		{"two revoked", "laptop", []admin.Enrolment{past, host("laptop", true)}, errkind.ErrBadRequest},
		{"two with one fingerprint", live.Fingerprint, []admin.Enrolment{live, past}, errkind.ErrBadRequest},
		{"none", "laptop", nil, errkind.ErrNotFound},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := Finder{Service: resolver{found: tt.found}}.Find(t.Context(), tt.text)
			if !errors.Is(err, tt.want) || err == nil && got.Key != tt.found[0].Key {
				t.Fatalf("got %v, %v; want %v, or the first", got, err, tt.want)
			}
			for _, h := range tt.found {
				if want := h.Fingerprint + " " + h.Key.String(); err != nil && !strings.Contains(err.Error(), want) {
					t.Errorf("got %v; want %s named", err, want)
				}
			}
		})
	}
}
