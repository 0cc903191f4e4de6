package e2e

//test:file bucket

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// change runs an admin command that must succeed.
func (r *bucketRelay) change(args ...string) commandResult {
	r.t.Helper()
	got := r.run(append(append([]string{"admin"}, args...), "--reason", "a test", "--yes")...)
	got.want(r.t, 0, "")
	return got
}

func TestLostVolumeKeepsPolicies(t *testing.T) {
	r := newBucketRelay(t, "MBX_RELAY_AUTHORITY=approval")
	r.serve()
	r.change("enrolments", "approve", r.beta.Pub().String())
	r.beta.enrol(t, r.url)
	token := strings.TrimSpace(r.change("invites", "create").out)
	r.backup()
	invited := newClient("invited")
	if code := invited.enrolInvited(t, r.url, token); code != http.StatusOK {
		t.Fatalf("enrol with the invite: got %d", code)
	}
	r.change("enrolments", "approve", r.alpha.Pub().String())
	r.change("quotas", "set", "beta", "--items", "1")
	r.change("maintenance", "on")
	r.awaitRecord()

	r.loseVolume()
	r.serve()
	r.alpha.enrol(t, r.url)
	invited.enrol(t, r.url)
	if code := newClient("late").enrolInvited(t, r.url, token); code != http.StatusForbidden {
		t.Errorf("enrol with the spent invite: got %d; want 403", code)
	}
	if _, err := r.alpha.push(r.url, r.key, r.alpha.item(r.beta)); err == nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("push in maintenance mode: got %v; want 503", err)
	}
	if status, problems := readiness(t, r.url); status != http.StatusOK || !strings.Contains(fmt.Sprint(problems), "maintenance") {
		t.Errorf("got /readyz %d, %q; want 200 and maintenance mode", status, problems)
	}
	r.awaitBackup()
	r.run("drill").want(t, 0, "drill passed")
	r.change("maintenance", "off")
	r.push()
	if got, err := r.alpha.push(r.url, r.key, r.alpha.item(r.beta)); err != nil || !strings.Contains(got[0].Status, "quota") {
		t.Errorf("push over the quota: got %+v, %v; want a rejection", got, err)
	}
}

// An invite for several uses survives recoveries with its count, until one is degraded.
func TestLostVolumeKeepsStandingInvites(t *testing.T) {
	r := newBucketRelay(t, "MBX_RELAY_AUTHORITY=approval")
	r.serve()
	create := func(uses string) string {
		return strings.TrimSpace(r.change("invites", "create", "--uses", uses).out)
	}
	joins := func(name, token string, want int) {
		t.Helper()
		testkit.Equal(t, name+" enrols", newClient(name).enrolInvited(t, r.url, token), want)
	}
	recoverVolume := func() {
		r.awaitRecord()
		r.loseVolume()
		r.serve()
		r.awaitBackup()
	}
	standing, once, leaked := create("9"), create("1"), create("9")
	r.backup()
	pair := create("2")
	r.change("invites", "revoke", leaked)
	joins("first", pair, http.StatusOK)

	recoverVolume()
	r.awaitHealthy()
	wantSubstrings(t, r.Output.String(), "kept 2 open invites", "closed 1 open invite")
	joins("second", pair, http.StatusOK)

	recoverVolume()
	joins("job", standing, http.StatusOK)
	for name, token := range map[string]string{"third": pair, "laptop": once, "stranger": leaked} {
		joins(name, token, http.StatusForbidden)
	}

	_, newest := r.backup()
	r.awaitRecord()
	r.loseVolume()
	r.flipBit(newest)
	r.serve()
	joins("late", standing, http.StatusForbidden)
	r.awaitBackup()
	r.acknowledgeRecovery()

	recoverVolume()
	joins("later", standing, http.StatusForbidden)
}
