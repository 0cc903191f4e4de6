package alert_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const crashChild = "MBX_DELIVERY_CHILD" // the store's folder, the webhook URL and the point at which to wait for the kill

func TestMain(m *testing.M) {
	testkit.ChildMain(crashChild, func(v string) error {
		f := strings.Split(v, "|")
		return sendUntilKilled(f[0], f[1], f[2])
	})
	os.Exit(m.Run())
}

// reached is what the child prints at its kill point.
const reached = "here"

// killableChannel is a channel that waits to be killed before or after it sends a given part.
type killableChannel struct {
	alert.Channel
	at string
}

func (c killableChannel) Split(m alert.Message) []string {
	if c.at == "before the marker" {
		testkit.WaitForKill(reached)
	}
	return c.Channel.Split(m)
}

func (c killableChannel) Send(ctx context.Context, m alert.Message, part int, text string) error {
	if c.at == "before "+text {
		testkit.WaitForKill(reached)
	}
	err := c.Channel.Send(ctx, m, part, text)
	if c.at == "after "+text {
		testkit.WaitForKill(reached)
	}
	return err
}

func sendUntilKilled(dir, url, at string) error {
	ctx := context.Background()
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Free: smallDevice})
	if err != nil {
		return err
	}
	all, err := alert.NewChannels([]byte(`{"ops":{"type":"webhook","url":"`+url+`"}}`), alert.ChannelOptions{})
	if err != nil {
		return err
	}
	c := alert.New(alert.Options{Store: st, Settings: to(killableChannel{wordChannel{all[0], nil}, at}), Now: func() time.Time { return noon }})
	if _, err := c.Recover(ctx); err != nil {
		return err
	}
	if _, err := c.Pass(ctx); err != nil {
		return err
	}
	testkit.WaitForKill(reached)
	return nil
}

// The process is killed at each step of sending a two-part alert. After a restart, only a
// delivery that provably was not sent is sent. Any other unfinished one needs review, and
// keeps its start time and confirmed parts.
//
//test:crash
func TestCrashAtEachBoundary(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		at        string
		arrived   string // at the kill and, unless the delivery is pending, a day after the restart
		state     string
		confirmed uint64
	}{
		{"before the marker", "", store.DeliveryPending, 0},
		{"before p1", "", store.DeliveryReview, 0},
		{"in p1", "p1×1", store.DeliveryReview, 0},
		{"after p1", "p1×1", store.DeliveryReview, 0},
		{"before p2", "p1×1", store.DeliveryReview, 1},
		{"in p2", "p1×1 p2×1", store.DeliveryReview, 1},
		{"after p2", "p1×1 p2×1", store.DeliveryReview, 1},
		{"after the outcome", "p1×1 p2×1", store.DeliveryDelivered, 3},
	} {
		t.Run(tt.at, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			o := newRig(t, to(s.newChannel(t)))
			o.alert("backup-failed", "backup", "p1 p2")
			testkit.NoError(t, o.real.Close())
			part, inSend := strings.CutPrefix(tt.at, "in ")
			if inSend {
				s.to[part] = "taken, then silence"
			}
			child := testkit.StartChild(t, testkit.Command(crashChild+"="+o.dir+"|"+s.URL+"|"+tt.at))
			if inSend {
				testkit.Receive(t, "the server to take the part", s.silent)
			} else {
				child.WaitForLine(reached)
			}
			child.KillAndWait()
			testkit.Equal(t, "arrived when it was killed", s.count(), tt.arrived)

			o.open()
			o.clock.Advance(time.Minute)
			found := o.start()
			d := o.onlyDelivery()
			testkit.Equal(t, "found", fmt.Sprintf("%s %b", d.State, d.Confirmed), fmt.Sprintf("%s %b", tt.state, tt.confirmed))
			o.runFor(25*time.Hour, time.Hour)
			switch tt.state {
			case store.DeliveryPending:
				testkit.Equal(t, "arrived a day later", s.count(), "p1×1 p2×1")
			case store.DeliveryReview:
				testkit.Equal(t, "arrived a day later", s.count(), tt.arrived)
				testkit.Equal(t, "backlog", fmt.Sprint(found.Found, found.Review, found.Failed, found.Since.Equal(noon.Add(time.Minute))), "1 1 0 true")
				testkit.EqualPrinted(t, "since when it was on its way", d.StartedAt, noon)
			default:
				testkit.Equal(t, "arrived a day later", s.count(), tt.arrived)
			}
		})
	}
}
