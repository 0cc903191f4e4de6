package service_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// channel is a stub alert channel that cannot send.
type channel struct{ alert.Channel }

func (channel) Name() string { return "ops" }
func (channel) To() string   { return "somebody" }
func (channel) Mark() string { return "" }

// withDispatcher gives the admin service a dispatcher with one channel.
func withDispatcher(o *service.Options) {
	servicetest.ProcessOf(o).Has.Dispatcher = alert.New(alert.Options{Settings: alert.Settings{Channels: []alert.Channel{channel{}}}, Now: o.Now})
}

func (r *rig) resolve(id, as string, dry bool) (admin.DeliveryResult, error) {
	return r.ResolveDelivery(r.T.Context(), admin.DeliveryAction{Action: admin.Action{Actor: "anna", Reason: "looked"}, ID: id, As: as, DryRun: dry})
}

func TestDeliveriesAreFoundAndFiltered(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Update(func(tx store.Tx) error {
		for n, state := range store.DeliveryStates {
			d := inReview(fmt.Sprint("id-", n), r.Now().Add(time.Duration(n)*time.Minute))
			d.Channel = []string{"ops", "mail"}[n%2]
			d.State = state
			switch state {
			case store.DeliveryPending:
				d.NextAt, d.EndedAt = r.Now(), time.Time{}
			case store.DeliverySending:
				d.EndedAt = time.Time{}
			}
			if err := tx.PutDelivery(d); err != nil {
				return err
			}
		}
		return nil
	})
	for _, tt := range []struct {
		f    admin.DeliveryFilter
		want string
	}{
		{admin.DeliveryFilter{}, "id-5 id-4 id-3 id-2 id-1 id-0"},
		{admin.DeliveryFilter{State: store.DeliveryReview}, "id-4"},
		{admin.DeliveryFilter{Channel: "ops"}, "id-4 id-2 id-0"},
		{admin.DeliveryFilter{Channel: "ops", State: store.DeliveryFailed}, ""},
	} {
		tt.f.Limit = 10
		page, err := r.Deliveries(t.Context(), tt.f)
		var ids []string
		for _, d := range page.Items {
			ids = append(ids, d.ID)
			if d.Text != "the backup failed" {
				t.Errorf("%s: got text %q; want its first line", d.ID, d.Text)
			}
		}
		if got := strings.Join(ids, " "); err != nil || got != tt.want {
			t.Errorf("%+v: got %q, %v; want %q", tt.f, got, err, tt.want)
		}
	}
	if _, err := r.Deliveries(t.Context(), admin.DeliveryFilter{Paging: admin.Paging{Limit: 1}, State: "lost"}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("no such state: got %v; want a bad request", err)
	}
	d, err := r.Delivery(t.Context(), "id-4")
	if err != nil || d.Text != "the backup failed\ntwice" || !slices.Equal(d.Confirmed, []int{1, 3}) || d.Parts != 3 || d.State != store.DeliveryReview {
		t.Errorf("got %+v, %v; want all of it, and parts 1 and 3 confirmed", d, err)
	}
	if _, err := r.Delivery(t.Context(), "id-9"); !errors.Is(err, errkind.ErrNotFound) {
		t.Errorf("no such delivery: got %v; want not found", err)
	}
}

// Resolving a delivery changes its state and writes one log entry. A dry run returns the
// same result but changes nothing.
func TestResolveADelivery(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Update(func(tx store.Tx) error {
		return errors.Join(tx.PutDelivery(inReview("a", r.Now())), tx.PutDelivery(inReview("b", r.Now())), tx.PutDelivery(inReview("c", r.Now())))
	})
	for id, tt := range map[string]struct{ as, state string }{
		"a": {"delivered", store.DeliveryDelivered}, "b": {"resend", store.DeliveryPending}, "c": {"discard", store.DeliveryDiscarded},
	} {
		for _, dry := range []bool{true, false} {
			before := len(r.logged("resolve-delivery"))
			got, err := r.resolve(id, tt.as, dry)
			if err != nil || got.Delivery.State != tt.state || got.DryRun != dry {
				t.Errorf("%s, dry %v: got %+v, %v; want it %s", tt.as, dry, got, err, tt.state)
			}
			d, err := r.Delivery(t.Context(), id)
			if done := d.State == tt.state; err != nil || done == dry || (len(r.logged("resolve-delivery")) > before) == dry {
				t.Errorf("%s, dry %v: got it %s, %v", tt.as, dry, d.State, err)
			}
		}
		line := string(r.logged("resolve-delivery")[0].Receipt)
		for _, want := range []string{`"actor":"anna"`, `"reason":"looked"`, `"id":"` + id + `"`, `"channel":"ops"`, `"as":"` + tt.as + `"`, `"was":"needs-review"`} {
			if !strings.Contains(line, want) {
				t.Errorf("%s: got the line %s; want %s in it", tt.as, line, want)
			}
		}
	}
	for _, tt := range []struct {
		id, as string
		want   string
	}{
		{"a", "resend", "REFUSED"}, {"b", "lost", "BAD_REQUEST"}, {"none", "discard", "NOT_FOUND"},
	} {
		if _, err := r.resolve(tt.id, tt.as, false); admin.Kind(err) != tt.want {
			t.Errorf("%s as %s: got %v of kind %q; want %s", tt.id, tt.as, err, admin.Kind(err), tt.want)
		}
	}
	if _, err := r.ResolveDelivery(t.Context(), admin.DeliveryAction{ID: "b", As: "discard"}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("without an actor: got %v; want a bad request", err)
	}
}

// Resending to a channel that is no longer configured fails, because the delivery would
// wait for ever. A stopped relay does not know its channels, so it allows the resend.
func TestResendToAChannelThatIsGone(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		channel, as, want string
		relay             bool
	}{
		{"ops", "resend", "", true}, {"gone", "resend", "NOT_FOUND", true}, {"gone", "delivered", "", true}, {"gone", "discard", "", true}, {"gone", "resend", "", false},
	} {
		r := newRig(t)
		if tt.relay {
			r = newRig(t, withDispatcher)
		}
		d := inReview("a", r.Now())
		d.Channel, d.State = tt.channel, store.DeliveryFailed
		r.Update(func(tx store.Tx) error { return tx.PutDelivery(d) })
		for _, dry := range []bool{true, false} {
			if _, err := r.resolve("a", tt.as, dry); admin.Kind(err) != tt.want || (err == nil) != (tt.want == "") {
				t.Errorf("%+v, dry %v: got %v", tt, dry, err)
			}
		}
		if is, err := r.Delivery(t.Context(), "a"); err != nil || (is.State == store.DeliveryFailed) != (tt.want != "") {
			t.Errorf("%+v: got it %s, %v", tt, is.State, err)
		}
	}
}

func TestChannelTestIsQueued(t *testing.T) {
	t.Parallel()
	r := newRig(t, withDispatcher)
	a := admin.ChannelAction{Action: admin.Action{Actor: "anna"}, Channel: "ops", DryRun: true}
	for _, dry := range []bool{true, false} {
		a.DryRun = dry
		got, err := r.TestChannel(t.Context(), a)
		if err != nil || got.Delivery.State != store.DeliveryPending || got.Delivery.Kind != alert.KindTest {
			t.Fatalf("got %+v, %v; want a test that is to be sent", got, err)
		}
		if _, err := r.Delivery(t.Context(), got.Delivery.ID); (err == nil) == dry {
			t.Errorf("dry %v: got %v", dry, err)
		}
	}
	if l := r.logged("test-channel"); len(l) != 1 || !strings.Contains(string(l[0].Receipt), `"channel":"ops"`) {
		t.Errorf("got %v; want one line of it", l)
	}
	a.Channel = "pos"
	if _, err := r.TestChannel(t.Context(), a); admin.Kind(err) != "NOT_FOUND" {
		t.Errorf("no such channel: got %v; want not found", err)
	}
	if _, err := newRig(t).TestChannel(t.Context(), a); !errors.Is(err, relay.ErrDetached) {
		t.Errorf("without a relay: got %v; want ErrDetached", err)
	}
}

// A manual epoch rotation means that the store is a copy, so pending deliveries need
// review. A rotation at start-up does not prove that, so they are sent.
func TestManualRotationPreventsDuplicateAlerts(t *testing.T) {
	t.Parallel()
	for actor, want := range map[string]string{"anna": store.DeliveryReview, relay.ActorStart: store.DeliveryFailed} { // failed means that a send was attempted
		r := newRig(t)
		r.Update(func(tx store.Tx) error {
			return tx.PutDelivery(store.Delivery{ID: "a", Channel: "ops", Kind: "test", Alerts: 1, State: store.DeliveryPending, CreatedAt: r.Now(), NextAt: r.Now()})
		})
		if _, err := r.Relay.RotateEpoch(t.Context(), actor, "a copied volume"); err != nil {
			t.Fatal(err)
		}
		c := alert.New(alert.Options{Store: r.Store, Settings: alert.Settings{Channels: []alert.Channel{channel{}}}, Now: r.Now})
		if _, err := c.Pass(t.Context()); err != nil {
			t.Fatal(err)
		}
		if d, err := r.Delivery(t.Context(), "a"); err != nil || d.State != want {
			t.Errorf("rotated by %s: got it %s, %v; want %s", actor, d.State, err, want)
		}
	}
}

// The status counts deliveries and names the oldest unresolved one.
func TestStatusOfDeliveries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s, err := r.Status(t.Context())
	if err != nil || len(s.Deliveries) != len(store.DeliveryStates) || s.Waiting != nil || len(s.Problems) > 0 || len(r.Problems(t.Context())) > 0 {
		t.Errorf("got %+v, %v; want nothing that waits", s, err)
	}
	r.Update(func(tx store.Tx) error {
		late, failed := inReview("b", r.Now().Add(time.Hour)), inReview("a", r.Now())
		failed.State = store.DeliveryFailed
		return errors.Join(tx.PutDelivery(late), tx.PutDelivery(failed))
	})
	s, err = r.Status(t.Context())
	want := "unresolved alert deliveries: 1 to review and 1 failed, the oldest since 2026-10-02T12:00:00Z; see: agentmbx relay admin alerts"
	if err != nil || s.Deliveries[store.DeliveryReview] != 1 || s.Waiting == nil || s.Waiting.ID != "a" || !slices.Equal(s.Problems, []string{want}) {
		t.Errorf("got %+v, %v; want both, the failed one first", s, err)
	}
	if got := r.Problems(t.Context()); !slices.Equal(got, []string{"some alert deliveries are unresolved"}) {
		t.Errorf("for anyone: got %q", got)
	}
}

// A backup includes the text of unresolved alerts, unless it is redacted.
func TestBackupWithoutAlerts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := inReview("a", r.Now())
	d.Text = "a text that is looked for"
	r.Update(func(tx store.Tx) error { return tx.PutDelivery(d) })
	for _, a := range []admin.BackupArgs{{}, {Redact: true}, {File: r.Dir + "/own.db", Redact: true}, {File: r.Dir + "/whole.db"}} {
		job := admin.JobBackup
		if a.File != "" {
			job = admin.JobBackupFile
		}
		run := r.RunJob(job, a)
		var receipt backup.Manifest
		if err := json.Unmarshal(run.Result, &receipt); err != nil || run.Outcome != "ok" || receipt.Redacted != a.Redact {
			t.Fatalf("%+v: got %+v, %v; want a backup that says so", a, run, err)
		}
		if a.Redact && (receipt.N != 0 || run.Job != admin.JobBackupFile) {
			t.Errorf("%+v: got backup %d of the job %s; want one that does not count as a regular backup", a, receipt.N, run.Job)
		}
		b, err := os.ReadFile(receipt.File)
		if has := bytes.Contains(b, []byte(d.Text)); err != nil || has == a.Redact {
			t.Errorf("%+v: the text is in it: got %v, %v", a, has, err)
		}
	}
	if run := r.RunJob(admin.JobBackup, admin.BackupArgs{File: r.Dir + "/x.db"}); run.Code != "BAD_REQUEST" {
		t.Errorf("a file for the folder's job: got %+v; want a bad request", run)
	}
}
