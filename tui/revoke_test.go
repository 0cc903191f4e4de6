package tui

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The thief rotates while the operator has the host's screen open.
func TestJourneyRevokeStolen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	old, desk := r.enrol("laptop"), r.enrol("desk")
	caller, err := r.authenticate(old)
	testkit.NoError(t, err)
	id, sealed := old.Envelope(desk, "orders", "x")
	item := wire.PushItem{ID: id, IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true, Targets: []wire.PushTarget{{Key: desk.Pub(), KeyOK: true, Wire: sealed, WireOK: true}}}
	if _, err := r.relay.Push(t.Context(), caller, []wire.PushItem{item}); err != nil {
		t.Fatal(err)
	}
	r.showTab(atHosts).press("/").types("laptop").press("enter", "enter").sees("1 item queued or held")

	thief := wiretest.NewHost("laptop")
	if _, err := r.relay.Rotate(t.Context(), wire.MakeRotation(old.Key, thief.Key, "laptop", thief.Enc.Public(), r.now)); err != nil {
		t.Fatal(err)
	}
	r.press("r").sees(thief.Pub().Fingerprint(), "rotated to", "former key", old.Pub().Fingerprint())
	r.press("x").sees(thief.Pub().Fingerprint(), "formerly", "Sent mail still on the relay: 1 item").press("esc")
	r.press("X").sees("Sent mail still on the relay: 1 item").types("stolen").press("enter").types("laptop").press("enter")
	r.sees("held 1 item", "still trusted by desk", "agentmbx peers remove")
	if _, err := r.authenticate(thief); err == nil {
		t.Error("the thief's new key was authenticated")
	}
}

func TestRevokeStolenEndsTheInvite(t *testing.T) {
	r := newApprovalRelay(t)
	invite, token, errInvite := r.relay.CreateInvite(t.Context(), 3, time.Hour, relay.Action{Actor: "ann"})
	h := wiretest.NewHost("laptop")
	challenge, errChallenge := r.relay.Challenge(t.Context(), h.Name, h.Pub().String())
	proof, errProof := json.Marshal(wire.InviteProof{Token: token})
	q := relay.EnrolRequest{Host: h.Name, Key: h.Pub().String(), Proof: proof, Sig: h.Key.Sign(wire.EnrolPayload(challenge, h.Name, h.Pub(), ""))}
	testkit.NoError(t, errors.Join(errInvite, errChallenge, errProof, r.relay.Enrol(t.Context(), q)))
	r.showTab(atHosts).press("X").sees("would revoke invite", invite.ID).fits().types("stolen").press("enter").types("laptop").press("enter")
	r.sees("revoked invite "+invite.ID, "2 uses left")
}

func TestRevokeNamesTheCredential(t *testing.T) {
	t.Parallel()
	f := newHostedService()
	f.enrolments[0].Account = "acme"
	s := newDriver(t, f).showTab(atHosts).press("x").sees("does not revoke the credential", "client-1")
	s.types("sold").press("enter").types("studio").press("enter").sees("also revoke its credential", "client-1")
}

func TestRevokeWarnsOfASignInThatWasLeftBehind(t *testing.T) {
	t.Parallel()
	f := newHostedService()
	f.enrolments[0].Account = "acme"
	newDriver(t, f).showTab(atHosts).press("x").lacks("also revokes any host")
	f.enrolments[0].LeftAt = f.enrolments[0].EnrolledAt
	newDriver(t, f).showTab(atHosts).press("x").sees("also revokes any host")
}

// An old key that the relay knows only from a published rotation must be revoked too.
func TestRevokeByATypedKey(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	old, current := r.enrol("laptop"), wiretest.NewHost("laptop")
	testkit.Must(r.relay.Rotate(t.Context(), wire.MakeRotation(old.Key, current.Key, "laptop", current.Enc.Public(), r.now)))
	r.command(old.Pub().String()).press("x").types("lost").press("enter").types("laptop").press("enter").sees("revoked laptop")
	for _, h := range []*wiretest.Host{old, current} {
		if r.tryEnrol(h) {
			t.Errorf("%s enrolled after the revocation", h.Pub().Fingerprint())
		}
	}
}

func TestTakingAccessAwayWarnsOfAFailingBucket(t *testing.T) {
	bucket := s3test.Start(t)
	bucket.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
	client := offsite.NewClient(offsite.Config{Endpoint: bucket.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey})
	r := newRealRelay(t, func(o *service.Options) {
		o.AllowUnencrypted = true
		o.Offsite = &service.Offsite{Folder: client.Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, o.Key.Public())}
	})
	r.enrol("laptop")
	r.showTab(atHosts).press("x").types("lost").press("enter").types("laptop").press("enter")
	r.sees("revoked", "not in the bucket")
}
