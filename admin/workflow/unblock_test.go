package workflow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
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

// OtherBlock reports only a denial by client ID alone, because unblocking the host
// removes the others.
func TestOtherBlock(t *testing.T) {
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
		{"host not found", h, singleHostService{err: errkind.ErrNotFound}, 0, false},
		{"host never enrolled", admin.Host{Fingerprint: "f"}, singleHostService{err: errors.New("not asked")}, 0, false},
		{"service error", h, singleHostService{err: errors.New("no answer")}, 0, true},
	} {
		got, err := OtherBlock(t.Context(), tt.svc, tt.host)
		if (err != nil) != tt.fail || (got != "") != (tt.want != 0) || got != "" && !strings.HasSuffix(got, fmt.Sprint("deny remove ", tt.want)) {
			t.Errorf("%s: got %q, %v; want denial %d, failed %v", tt.name, got, err, tt.want, tt.fail)
		}
	}
}
