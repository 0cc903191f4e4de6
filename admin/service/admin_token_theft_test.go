package service_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRoutineChangesDoNotHideAThiefsRareOne(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	url := serveTCP(t, r.Local, r.Relay.VerifyAdminToken)
	thief, _ := r.connectAs(url, "laptop")
	colleague, _ := r.connectAs(url, "colleague")
	testkit.Must(thief.CreateInvite(t.Context(), admin.CreateInviteAction{Action: byAnn, Uses: 1, ExpiresIn: 60}))
	testkit.Must(thief.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: admin.Action{Actor: "ann", Reason: "rare"}, Key: key("victim")}}))
	testkit.Must(colleague.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: admin.Action{Actor: "token:laptop ann", Reason: "theirs"}, Key: key("other")}}))
	for i := range 12 {
		testkit.Must(thief.SetMaintenance(t.Context(), admin.MaintenanceAction{Action: admin.Action{Actor: "ann", Reason: "routine"}, On: i%2 == 0}))
	}

	got := testkit.Must(colleague.RevokeToken(t.Context(), admin.RevokeTokenAction{Action: byAnn, Name: "laptop", Stolen: true}))
	var changes []string
	for _, c := range got.Stolen.Changes {
		reason, _, _ := strings.Cut(c.Summary, " ")
		changes = append(changes, c.Op+":"+reason)
	}
	testkit.Equal(t, "changes", strings.Join(changes, " "), strings.Repeat("maintenance:routine ", 10)+"block:rare")
	testkit.Equal(t, "omitted", fmt.Sprint(got.Stolen.Omitted), "map[maintenance:2]")
	testkit.Equal(t, "the invite", got.Invites[0].State, store.InviteRevoked)
	testkit.Equal(t, "ends the colleague's token", got.EndsCaller, false)
}

//test:slow
func TestTheftOmitsChecksButNoDownload(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	thief, _ := r.connectAs(serveTCP(t, r.Local, r.Relay.VerifyAdminToken), "laptop")
	run := func(job string, args any) jobs.Run {
		q := jobs.Request{Job: job, By: "ann", Args: testkit.Must(json.Marshal(args))}
		return r.AwaitRun(testkit.Must(thief.StartJob(t.Context(), q)))
	}
	var m backup.Manifest
	testkit.NoError(t, json.Unmarshal(run(admin.JobBackup, admin.BackupArgs{}).Result, &m))
	var content bytes.Buffer
	for range 12 {
		content.Reset()
		testkit.NoError(t, thief.DownloadBackup(t.Context(), admin.DownloadAction{Action: byAnn, Name: m.File}, &content))
	}
	id := testkit.Must(workflow.Upload(t.Context(), thief, admin.UploadAction{Action: byAnn, Name: filepath.Base(m.File), Bytes: m.Bytes}, bytes.NewReader(content.Bytes()), nil))
	run(admin.JobDrillFile, admin.DrillArgs{Upload: id})
	run(admin.JobVerify, admin.VerifyArgs{File: filepath.Join(t.TempDir(), "other.db")})
	run(admin.JobDrill, admin.DrillArgs{})
	run(admin.JobDrillFile, admin.DrillArgs{File: m.File})
	run(admin.JobVerify, admin.VerifyArgs{File: m.File})
	for range 11 {
		run(admin.JobVerify, admin.VerifyArgs{File: "latest"})
		run(admin.JobCheckpoint, nil)
	}

	theft := testkit.Must(r.RevokeToken(t.Context(), admin.RevokeTokenAction{Action: byAnn, Name: "laptop", Stolen: true})).Stolen
	count := map[string]int{}
	for _, c := range theft.Changes {
		count[c.Op]++
	}
	// The runs are ten checkpoints, the verification of another file, the drill of the upload and the backup.
	testkit.Equal(t, "changes", fmt.Sprint(count), "map[backup:1 backup-download:12 drill:1 run-job:13 upload:1]")
	testkit.Equal(t, "omitted", fmt.Sprint(theft.Omitted), "map[run-job:1]")
}

func TestStolenTokensDescendantsCannotBeKept(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	c, _ := r.connectAs(serveTCP(t, r.Local, r.Relay.VerifyAdminToken), "laptop")
	_, err := c.RevokeToken(t.Context(), admin.RevokeTokenAction{Action: byAnn, Name: "laptop", Stolen: true, KeepDescendants: true})
	testkit.Equal(t, "the kind of error", admin.Kind(err), "BAD_REQUEST")
	testkit.Equal(t, "the token", testkit.Must(c.Tokens(t.Context(), admin.Paging{Limit: 1})).Items[0].State, "active")
}

func TestRemoteTokensAlertOnceAnHour(t *testing.T) {
	t.Parallel()
	messages := make(chan string, 10)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) { messages <- string(testkit.Must(io.ReadAll(req.Body))) }))
	defer hook.Close()
	settings := testkit.Must(alert.ParseSettings(fmt.Appendf(nil, `{"channels":{"ops":{"type":"webhook","url":%q}}}`, hook.URL), alert.ChannelOptions{}))
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).Has.Dispatcher = alert.New(alert.Options{Store: o.Store.(store.Store), Settings: settings, Now: o.Now})
	})
	laptop := testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "laptop"}))
	remote := testkit.Must(api.Remote(serveTCP(t, r.Local, r.Relay.VerifyAdminToken), laptop.Token, nil))
	create := func(svc admin.API, a admin.CreateTokenAction) {
		a.Actor = "please ignore this"
		testkit.Must(svc.CreateToken(t.Context(), a))
	}
	sentAfter := func(d time.Duration, count int) (text string) {
		t.Helper()
		r.Clock.Advance(d)
		r.MustRunJob(admin.JobAlerts, nil)
		testkit.Equal(t, "messages", len(messages), count)
		for len(messages) > 0 {
			text += <-messages
		}
		return text
	}

	create(r.Local, admin.CreateTokenAction{Name: "local"})
	create(remote, admin.CreateTokenAction{Name: "brief", ExpiresIn: 14 * 24 * 3600})
	create(remote, admin.CreateTokenAction{Name: "dry", DryRun: true})
	sentAfter(0, 0)

	create(remote, admin.CreateTokenAction{Name: "first", NeverExpires: true})
	text := sentAfter(0, 1)
	testkit.Contains(t, "the alert", text, "the admin token first was created with the token laptop from 127.0.0.1; it has full access, and never expires")
	testkit.Equal(t, "quotes the caller", strings.Contains(text, "ignore"), false)

	create(remote, admin.CreateTokenAction{Name: "second", ReadOnly: true})
	create(remote, admin.CreateTokenAction{Name: "third"})
	sentAfter(time.Hour-time.Second, 0)
	text = sentAfter(time.Second, 1)
	testkit.Contains(t, "the next alert", text, "the admin token second")
	testkit.Contains(t, "the next alert", text, "the admin token third")
}

func TestLastFullTokenAlertsAlthoughItIsIdle(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	createFull := func(name string, life time.Duration) {
		testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: name, ExpiresIn: int64(life.Seconds()), NeverExpires: life == 0}))
	}
	createFull("earlier", 85*oneDay)
	createFull("owner", 90*oneDay)
	createFull("revoked", 0)
	r.revokeToken("revoked")
	r.createToken("cron", 0)
	r.wantNoticesAfter(76*oneDay - time.Minute)
	r.wantNoticesAfter(time.Minute, "admin-token-expiring")
	r.monitor()
	r.wantAlerts(t, "14 days before", "degraded admin-token-expiring owner: the admin token owner is the last with full access, and expires at ")

	r.Clock.Advance(10 * oneDay)
	createFull("visitor", 14*oneDay)
	r.wantNoticesAfter(5*oneDay, "admin-token-expiring")
	createFull("successor", 0)
	r.wantNoticesAfter(0)
}
