package delivery_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

const crashChild = "MBX_DELIVERY_CHILD" // the store's folder, the webhook URL and the point at which to wait for the kill

func TestMain(m *testing.M) {
	if v := os.Getenv(crashChild); v != "" {
		f := strings.Split(v, "|")
		fmt.Println("error:", sendUntilKilled(f[0], f[1], f[2]))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// awaitKill notifies the parent that the child has reached its kill point, and blocks.
func awaitKill() {
	fmt.Println("here")
	time.Sleep(time.Hour) // an empty select would end the process with a deadlock
}

// killableChannel is a channel that waits to be killed before or after it sends a given part.
type killableChannel struct {
	delivery.Channel
	at string
}

func (c killableChannel) Split(m delivery.Message) []string {
	if c.at == "before the marker" {
		awaitKill()
	}
	return c.Channel.Split(m)
}

func (c killableChannel) Send(ctx context.Context, m delivery.Message, part int, text string) error {
	if c.at == "before "+text {
		awaitKill()
	}
	err := c.Channel.Send(ctx, m, part, text)
	if c.at == "after "+text {
		awaitKill()
	}
	return err
}

func sendUntilKilled(dir, url, at string) error {
	ctx := context.Background()
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Free: smallDevice})
	if err != nil {
		return err
	}
	all, err := delivery.NewChannels([]byte(`{"ops":{"type":"webhook","url":"`+url+`"}}`), delivery.ChannelOptions{})
	if err != nil {
		return err
	}
	c := delivery.New(delivery.Options{Store: st, Settings: to(killableChannel{wordChannel{all[0], nil}, at}), Now: func() time.Time { return noon }})
	if _, err := c.Recover(ctx); err != nil {
		return err
	}
	if _, err := c.Pass(ctx); err != nil {
		return err
	}
	awaitKill()
	return nil
}

// The process is killed at each step of sending a two-part alert. After a restart, only a
// delivery that provably was not sent is sent. Any other unfinished one needs review, and
// keeps its start time and confirmed parts.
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
			if part, ok := strings.CutPrefix(tt.at, "in "); ok {
				s.to[part] = "taken, then silence"
			}
			killAt(t, s, o.dir, tt.at)
			wantEqual(t, "arrived when it was killed", s.count(), tt.arrived)

			o.open()
			o.clock.Advance(time.Minute)
			found := o.start()
			d := o.onlyDelivery()
			wantEqual(t, "found", fmt.Sprintf("%s %b", d.State, d.Confirmed), fmt.Sprintf("%s %b", tt.state, tt.confirmed))
			o.runFor(25*time.Hour, time.Hour)
			switch tt.state {
			case store.DeliveryPending:
				wantEqual(t, "arrived a day later", s.count(), "p1×1 p2×1")
			case store.DeliveryReview:
				wantEqual(t, "arrived a day later", s.count(), tt.arrived)
				wantEqual(t, "backlog", fmt.Sprint(found.Found, found.Review, found.Failed, found.Since.Equal(noon.Add(time.Minute))), "1 1 0 true")
				wantEqual(t, "since when it was on its way", d.StartedAt, noon)
			default:
				wantEqual(t, "arrived a day later", s.count(), tt.arrived)
			}
		})
	}
}

// killAt runs a child process and kills it when it reaches the point at.
func killAt(t *testing.T, s *server, dir, at string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0])
	child.Env = append(os.Environ(), crashChild+"="+dir+"|"+s.URL+"|"+at)
	out, err := child.StdoutPipe()
	testkit.NoError(t, err)
	testkit.NoError(t, child.Start())
	output := make(chan string, 1)
	go func() {
		sc := bufio.NewScanner(out)
		sc.Scan()
		output <- sc.Text()
	}()
	select {
	case line := <-output:
		wantEqual(t, "the child", line, "here")
	case <-s.silent: // the server has the part and does not respond
	}
	testkit.NoError(t, child.Process.Kill()) // SIGKILL, so no deferred call runs
	_ = child.Wait()
}
