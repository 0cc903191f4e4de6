package workflow

import (
	"fmt"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Revoking the key that FindToRevoke returns keeps out every key of the host.
func TestFindToRevokeCoversEveryKey(t *testing.T) {
	t.Parallel()
	old, current := wiretest.NewHost("laptop"), wiretest.NewHost("laptop")
	rotation := wire.MakeRotation(old.Key, current.Key, "laptop", current.Enc.Public(), admintest.Start)
	approve := func(r *admintest.Rig, h *wiretest.Host) error {
		_, err := r.Approve(r.T.Context(), admin.ApprovalAction{Action: byAnn, Hosts: []string{h.Pub().String()}, Names: map[wire.PublicKey]string{h.Pub(): h.Name}})
		return err
	}
	rotated := func(r *admintest.Rig) {
		testkit.NoError(r.T, approve(r, old), r.Enrol(old, "laptop"))
		_, err := r.Relay.Rotate(r.T.Context(), rotation)
		testkit.NoError(r.T, err)
	}
	published := func(r *admintest.Rig) {
		testkit.NoError(r.T, approve(r, current), r.Enrol(current, "laptop"))
		var caller relay.Caller
		caller.Key, caller.Name = current.Pub(), current.Name
		testkit.NoError(r.T, r.Relay.PublishRotations(r.T.Context(), caller, [][]byte{rotation}))
	}
	approved := func(r *admintest.Rig) { testkit.NoError(r.T, approve(r, current)) }
	both, one := []*wiretest.Host{old, current}, []*wiretest.Host{current}
	for _, tt := range []struct {
		name    string
		prepare func(*admintest.Rig)
		text    string
		covered []*wiretest.Host
	}{
		{"rotated, by former key", rotated, old.Pub().String(), both},
		{"rotated, by name", rotated, "laptop", both},
		{"published, by former key", published, old.Pub().String(), both},
		{"published, by current key", published, current.Pub().String(), both},
		{"published, by name", published, "laptop", both},
		{"only approved, by name", approved, "laptop", one},
		{"only approved, by fingerprint", approved, current.Pub().Fingerprint(), one},
		{"only approved, by key", approved, current.Pub().String(), one},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newPrivateRig(t)
			tt.prepare(r)
			h, err := Finder{Service: r.Local}.FindToRevoke(t.Context(), byAnn, tt.text)
			testkit.NoError(t, err)
			got, _, err := Revoke(t.Context(), r.Local, admin.HostAction{Action: byAnn, Key: h.Key}, false)
			if err != nil || !got.Changed {
				t.Fatalf("got %+v, %v; want a new revocation", got, err)
			}
			for i, host := range tt.covered {
				if approve(r, host) == nil && r.Enrol(host, host.Name) == nil {
					t.Errorf("key %d of %d was approved and enrolled after the revocation", i+1, len(tt.covered))
				}
			}
		})
	}
}

func TestDecideInBatches(t *testing.T) {
	t.Parallel()
	var hosts []string
	names := map[wire.PublicKey]string{}
	for i := range 2*decisionBatch + 1 {
		name := fmt.Sprint("host-", i)
		hosts, names[admintest.HostKey(name)] = append(hosts, admintest.HostKey(name).String()), name
	}
	for _, state := range []string{relay.StateApproved, relay.StateRejected} {
		t.Run(state, func(t *testing.T) {
			r := newPrivateRig(t)
			stored := func() []relay.JoinRequest {
				return testkit.Must(listAll(func(p admin.Paging) (admin.Page[relay.JoinRequest], error) {
					return r.JoinRequests(t.Context(), admin.JoinFilter{Paging: p, State: state})
				}))
			}
			got, err := Decide(t.Context(), r.Local, state, admin.ApprovalAction{Action: byAnn, Hosts: append(slices.Clone(hosts), "unknown"), Names: names})
			testkit.ErrorIs(t, "an unknown host in the last batch", err, errkind.ErrNotFound)
			testkit.Equal(t, "hosts reported or stored after the error", len(got.Hosts)+len(stored()), 0)

			got, err = Decide(t.Context(), r.Local, state, admin.ApprovalAction{Action: byAnn, Hosts: hosts, Names: names, DryRun: true})
			if err != nil || !got.DryRun || len(got.Hosts) != len(hosts) || len(stored()) != 0 {
				t.Fatalf("dry run: got %d hosts, %v, and %d stored; want %d and none stored", len(got.Hosts), err, len(stored()), len(hosts))
			}

			got, err = Decide(t.Context(), r.Local, state, admin.ApprovalAction{Action: byAnn, Hosts: hosts, Names: names})
			testkit.NoError(t, err)
			testkit.Equal(t, "hosts reported", len(got.Hosts), len(hosts))
			testkit.Equal(t, "hosts stored", len(stored()), len(hosts))
			for _, j := range stored() {
				if state == relay.StateApproved {
					testkit.Equal(t, "the approved name", j.Name, names[j.Key])
				}
			}
		})
	}
}
