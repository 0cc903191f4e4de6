// Command nats is the relay benchmark with NATS JetStream added. It is a separate module,
// so that the product does not depend on NATS.
//
// After a change to the product's go.mod, run "go mod tidy" in this directory.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/harness"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
)

const note = "NATS " + server.VERSION + " runs JetStream with file storage and `sync_interval: always`. It verifies and makes no signatures. " +
	"A request of several items is an atomic batch, which NATS syncs as a whole, as the relay does."

var peers = []harness.Peer{
	{Name: "NATS, 1 stream", SingleSender: true, Note: note, Serve: serve, Connect: withStreams(1), Converse: converse},
	{Name: "NATS, 16 streams", Note: note, Serve: serve, Connect: withStreams(16)},
}

func main() { harness.Main(peers...) }

func serve(ctx context.Context, dir string, ready func(url string)) error {
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true,
		JetStream: true, StoreDir: dir, SyncAlways: true,
	})
	if err != nil {
		return err
	}
	s.Start()
	defer s.Shutdown()
	if !s.ReadyForConnections(time.Minute) {
		return errors.New("the NATS server did not start within a minute")
	}
	ready(s.ClientURL())
	<-ctx.Done()
	return nil
}

// client has one connection per sender. Senders are spread evenly over the streams.
type client struct {
	mail     *load.Mail
	conns    []*nats.Conn
	subjects []string // by sender
	streams  []jetstream.Stream
}

func withStreams(streams int) func(context.Context, string, int, *load.Mail) (harness.Client, error) {
	return func(ctx context.Context, url string, senders int, mail *load.Mail) (harness.Client, error) {
		c := &client{mail: mail}
		return c, c.connect(ctx, url, senders, min(streams, senders))
	}
}

func (c *client) connect(ctx context.Context, url string, senders, streams int) error {
	for i := range senders {
		conn, err := nats.Connect(url, nats.NoReconnect(), nats.Timeout(time.Minute))
		if err != nil {
			return err
		}
		c.conns = append(c.conns, conn)
		c.subjects = append(c.subjects, fmt.Sprintf("mail%d.target%d", i%streams, i))
	}
	js, err := jetstream.New(c.conns[0], jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		return err
	}
	for i := range streams {
		name := fmt.Sprint("mail", i)
		s, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: name, Subjects: []string{name + ".*"}, Storage: jetstream.FileStorage, AllowAtomicPublish: true,
		})
		if err != nil {
			return err
		}
		c.streams = append(c.streams, s)
	}
	return nil
}

// Push publishes one message, or an atomic batch whose last message commits it. Publishing
// n messages asynchronously would be unfair to NATS, which would sync each one.
func (c *client) Push(_ context.Context, sender, n int) error {
	conn, msg := c.conns[sender], nats.NewMsg(c.subjects[sender])
	var batch string
	_, batch, msg.Data = c.mail.Next()
	if n > 1 {
		msg.Header.Set(server.JSBatchId, batch)
		for i := 1; i < n; i++ {
			msg.Header.Set(server.JSBatchSeq, strconv.Itoa(i))
			if err := conn.PublishMsg(msg); err != nil {
				return err
			}
			_, _, msg.Data = c.mail.Next()
		}
		msg.Header.Set(server.JSBatchSeq, strconv.Itoa(n))
		msg.Header.Set(server.JSBatchCommit, "1")
	}
	reply, err := conn.RequestMsg(msg, time.Minute)
	if err != nil {
		return err
	}
	var ack struct{ Seq, Count int }
	if json.Unmarshal(reply.Data, &ack) != nil || ack.Seq == 0 || max(ack.Count, 1) != n {
		return fmt.Errorf("publish %d messages: NATS returned %s", n, reply.Data)
	}
	return nil
}

func (c *client) Collect(ctx context.Context) (stored int64, err error) {
	for _, s := range c.streams {
		info, err := s.Info(ctx)
		if err != nil {
			return 0, err
		}
		stored += int64(info.State.Msgs)
		if err := s.Purge(ctx); err != nil {
			return 0, err
		}
	}
	return stored, nil
}

func (c *client) Close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}
