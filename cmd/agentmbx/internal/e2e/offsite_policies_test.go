package e2e

//test:file bucket

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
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
