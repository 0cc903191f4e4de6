package admincmd

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// singleHostService is an admin service that returns one enrolment or an error.
type singleHostService struct {
	admin.API
	e   admin.Enrolment
	err error
}

func (o singleHostService) Enrolment(context.Context, wire.PublicKey) (admin.Enrolment, error) {
	return o.e, o.err
}

// clientDenial returns only a denial by client ID alone, because unblocking the host
// removes the others.
func TestClientDenial(t *testing.T) {
	h := admin.Host{Key: wire.PublicKey{1}}
	for _, tt := range []struct {
		name string
		host admin.Host
		svc  singleHostService
		want int64 // the denial's ID, or 0 for none
		fail bool
	}{
		{"denial of the client", h, singleHostService{e: admin.Enrolment{Denial: &admin.Denial{ID: 7, ClientID: "c"}}}, 7, false},
		{"denial of the host", h, singleHostService{e: admin.Enrolment{Denial: &admin.Denial{ID: 7, HostFP: "f"}}}, 0, false},
		{"denial of host and client", h, singleHostService{e: admin.Enrolment{Denial: &admin.Denial{ID: 7, HostFP: "f", ClientID: "c"}}}, 0, false},
		{"none", h, singleHostService{}, 0, false},
		{"host not found", h, singleHostService{err: admin.ErrNotFound}, 0, false},
		{"host never enrolled", admin.Host{Fingerprint: "f"}, singleHostService{err: errors.New("not asked")}, 0, false},
		{"service error", h, singleHostService{err: errors.New("no answer")}, 0, true},
	} {
		d, err := clientDenial(t.Context(), tt.svc, tt.host)
		otherDenial := d != nil && d.ID != tt.want
		if (err != nil) != tt.fail || (d != nil) != (tt.want != 0) || otherDenial {
			t.Errorf("%s: got %+v, %v; want denial %d, failed %v", tt.name, d, err, tt.want, tt.fail)
		}
	}
}

func TestSessionText(t *testing.T) {
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		e    admin.Enrolment
		want string
	}{
		{admin.Enrolment{}, "does not expire"},
		{admin.Enrolment{SessionEnds: now.Add(90 * time.Second)}, "expires at 2026-10-02T12:01:30Z, in 1m30s"},
		{admin.Enrolment{SessionEnds: now.Add(-time.Hour), SessionOver: true}, "expired at 2026-10-02T11:00:00Z: the host must enrol again"},
		{admin.Enrolment{SessionOver: true}, "none: the host must enrol with an account token"},
		{admin.Enrolment{RevokedAt: now, SessionEnds: now}, "-"},
	} {
		if got := sessionText(tt.e, now); got != tt.want {
			t.Errorf("%+v: got %q; want %q", tt.e, got, tt.want)
		}
	}
}
