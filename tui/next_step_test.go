package tui

import (
	"context"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// withAlert is a relay that also has an unconfirmed alert, and has logged the start of its condition.
type withAlert struct {
	withCondition
	kind, subject string
}

func (s withAlert) Delivery(context.Context, string) (admin.Delivery, error) {
	return admin.Delivery{ID: "1", Kind: s.kind, Subject: s.subject, State: store.DeliveryReview}, nil
}

func (s withAlert) Deliveries(ctx context.Context, _ admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	d, err := s.Delivery(ctx, "1")
	return admin.Page[admin.Delivery]{Items: []admin.Delivery{d}}, err
}

func (s withAlert) Log(_ context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	if f.Op != "" || f.Before == 1 {
		return nil, nil
	}
	return []admin.LogEntry{{ID: 1, At: clock, Op: "condition-begin", Receipt: mustJSON(s.condition)}}, nil
}

func (s *driver) title() string { return s.app.tabs[s.app.current].Title() }

// Wherever a condition is shown, one key opens its screen or else its next step.
func TestEveryConditionHasATargetOrANextStep(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, kind := range health.Kinds() {
		id := kind.ID
		c := admin.Condition{ID: id, Text: "something is wrong", Next: kind.Next}
		s := newDriver(t, withAlert{withCondition: withCondition{r.local, c}, kind: kind.Alert}).press("1", "enter")
		opened, routes := s.title(), []string{"! enter", "7 n", "7 enter n"}
		switch {
		case opened == "Overview":
			t.Errorf("%s opens nothing", id)
		case opened == "Condition" && kind.Screen != health.NoScreen:
			t.Errorf("the screen of %s does not exist: add it to targetOf", id)
		case opened == "Condition":
			s.reads("next step " + kind.Next)
		default:
			routes = append(routes, "! d n")
		}
		if kind.Acknowledge != "" {
			s.press("!", "a").sees("Acknowledge " + id + "?").press("esc")
		}
		if testing.Short() && id != "maintenance" {
			continue
		}
		if !kind.NeverAlerts {
			routes = append(routes, "4 n", "4 enter n", "4 e n")
		}
		for _, keys := range routes {
			testkit.Equal(t, "the screen of "+id+" after "+keys, s.press("1").press(strings.Fields(keys)...).title(), opened)
		}
	}
}

// A newer relay may report a condition that this program does not declare.
func TestUnknownConditionIsShownPlainly(t *testing.T) {
	t.Parallel()
	c := admin.Condition{ID: "from-a-later-release", Severity: health.Warning, Text: "something is wrong", Cause: "a new cause", Next: "a new repair"}
	s := newDriver(t, withCondition{newRealRelay(t).local, c}).press("1").sees(c.Text).press("enter")
	testkit.Equal(t, "the screen", s.title(), "Condition")
	s.sees(c.ID, c.Cause, c.Next).press("a").lacks("Acknowledge")
}

func TestEveryAlertAboutAnEventHasATarget(t *testing.T) {
	t.Parallel()
	r, hasNoEvent := newRealRelay(t), map[string]bool{alert.KindTest: true, alert.KindResolved: true}
	for _, kind := range health.Kinds() {
		hasNoEvent[kind.Alert] = true
	}
	for _, kind := range alert.Kinds {
		if hasNoEvent[kind.Name] {
			continue
		}
		s := newDriver(t, withAlert{withCondition: withCondition{Local: r.local}, kind: kind.Name}).command("alerts").press("n")
		if s.title() == "Alerts" {
			t.Errorf("the alert %s opens nothing: add it to eventTargets", kind.Name)
		}
		if s.title() != "Config" { // only a running relay has one
			s.lacks("✗").lacks("Cannot load")
		}
	}
}

func TestAlertLeadsOnlyToItsOwnCondition(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, tt := range []struct{ kind, subject, id, conditionSubject, want string }{
		{"backup-failed", "backup", "backup-failed", "", "recent runs of backup"},
		{"degraded", "job-failing purge", "job-failing", "purge", "recent runs of purge"},
		{"degraded", "job-failing purge", "job-failing", "disk", "no longer active"},
		{"offsite-failed", "damaged", "bucket-backup-missing", "", "no longer active"},
		{"store-damaged", "", "maintenance", "", "no longer active"},
	} {
		c := admin.Condition{ID: tt.id, Subject: tt.conditionSubject}
		newDriver(t, withAlert{withCondition{r.local, c}, tt.kind, tt.subject}).command("alerts").press("n").sees(tt.want)
	}
}

func TestExpiringMailOpensItsQueue(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, away, late, busy := r.enrol("sender"), r.enrol("away"), r.enrol("late"), r.enrol("busy")
	r.sendMessage(sender, away)
	r.advance(24 * time.Hour)
	r.sendMessage(sender, late)
	r.advance(10*24*time.Hour + time.Hour)
	r.sendMany(sender, busy, 3)
	// The first alarm is about the heartbeat, which this relay never writes.
	r.press("1", "j").sees("▸ • uncollected mail").press("enter").sees("[away]", "EXPIRES", "in 2d23h", "a acknowledge", "bring the host online").fits()
	newDriver(t, admin.ReadOnly(r.local)).press("1", "j", "enter").sees("[away]").lacks("a lets").press("a").sees("read-only: ")

	r.press("esc").advance(24*time.Hour).press("enter").inOrder("!away", "!late", " busy").fits()
	r.press("a").sees("Acknowledge mail-expiring?").press("enter", "y").sees("acknowledged").press("1").lacks("uncollected mail")
}

func TestDamagedStoreIsRestoredFromItsAlarm(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	for _, keys := range []string{"1 enter", "1 o ! enter", "3 ! d n"} {
		d := newDriver(t, damagedRelay{s.local}).press(strings.Fields(keys)...)
		d.sees("Restore the latest backup", "this restore is forced", "confirm: ▏", "Backups (5)").fits()
		if a := <-s.planned; !a.Force || a.Name != restore.Latest {
			t.Errorf("%s: got %+v; want a forced restore of the latest backup", keys, a)
		}
		d.press("enter", "enter", "y", "enter").sees("to confirm, or press esc").press("esc")
		testkit.Receive(t, "the relay to discard the plan", s.discarded)
	}
	testkit.Equal(t, "restarts", len(s.restarted), 0)
}

func TestOverviewOfADamagedStore(t *testing.T) {
	t.Parallel()
	svc := damagedRelay{newRealRelay(t).local}
	s := newDriver(t, svc).press("1").sees("! 1 ALARM", "▸ ! the database is damaged", "Cannot load: the database is malformed").lacks("nothing is queued").fits()
	s.press("o").sees("the database is damaged", "the database is malformed").fits()
	if _, err := Once(t.Context(), Options{Service: svc}, 80); err == nil {
		t.Error("Once: got no error; want it to report that it is incomplete")
	}
}

// withoutBucket is a relay whose bucket cannot be listed.
type withoutBucket struct{ damagedRelay }

func (r withoutBucket) Backups(ctx context.Context) ([]backup.Entry, error) {
	list, err := r.Local.Backups(ctx)
	return append(list, backup.Entry{Path: showcaseBucket, Ours: true, Problem: "the bucket does not respond"}), err
}

func TestAlarmOfADamagedStoreSaysWhatARestoreNeeds(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	enter := func(svc admin.API, change ...func(*Options)) *driver {
		return newDriver(t, svc, change...).press("1", "enter")
	}
	enter(damagedRelay{s.local}, readOnly).reads("read-only: a restore requires full access").lacks("confirm")
	enter(admin.ReadOnly(damagedRelay{s.local})).reads("read-only: a restore requires full access").lacks("confirm")
	enter(withoutBucket{damagedRelay{s.local}}).sees("[Backups]", "cannot tell which backup is the latest")
	testkit.Equal(t, "plans", len(s.planned), 0)

	r := newRealRelay(t)
	enter(damagedRelay{r.local}).reads("if you have a copy, run agentmbx relay restore FILE --restart --force").lacks("--upload")
	enter(damagedRelay{r.local}, func(o *Options) { o.StoreDir = "" }).reads("--restart --force --upload")
	r.press("5", "b", "y").sees("verified")
	enter(damagedRelay{r.local}).reads("To restore, stop the relay")

	identity := testkit.AgeIdentity()
	s = newScriptedRestore(t, func(o *service.Options) { o.Backups.Recipients = []age.Recipient{identity.Recipient()} })
	enter(damagedRelay{s.local}).sees("The backup is encrypted").press("enter").types(identity.String()).press("enter", "y").sees("this restore is forced")
	if a := <-s.planned; a.Name != restore.Latest || !strings.Contains(a.Identity, identity.String()) {
		t.Errorf("got a plan for %q; want one for the latest backup, with the identity", a.Name)
	}
}
