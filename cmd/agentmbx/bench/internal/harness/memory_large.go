package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// largeItem makes a request of 0.93 MB, and eight make one of 7.4 MB.
const largeItem = 698_000

// signing lets one client at a time prepare a large request, so that the others leave a
// core to the small requests.
var signing = make(chan struct{}, 1)

// signRequest returns the request that call would send.
func (o *overload) signRequest(ctx context.Context, call func(*client.Client) error) (*http.Request, error) {
	signing <- struct{}{}
	defer func() { <-signing }()
	var rec recorder
	api, err := client.New(o.url, client.Options{Transport: &rec})
	if err == nil {
		err = call(api)
	}
	if len(rec) == 0 { // otherwise the error is the recorder's
		return nil, err
	}
	// The header is not sent, but lets net/http retry on an idle connection that the relay has just closed.
	rec[0].Header["Idempotency-Key"] = []string{}
	return rec[0].WithContext(ctx), nil
}

// pushLarge pushes n large items. Until the load ends it then repeats the same request, as a
// host does that missed the response, or sends new items if a core is free to sign them.
func (o *overload) pushLarge(ctx context.Context, to *load.Host, n int) (err error) {
	var r *http.Request
	for r == nil || time.Now().Before(o.end) {
		if r == nil || len(signing) == 0 {
			r, err = o.signRequest(ctx, func(api *client.Client) error {
				items := make([]client.Item, n)
				for i := range items {
					items[i] = o.newItem(o.large, to, largeItem)
				}
				_, err := api.Push(ctx, caller(o.from[0]), items)
				return err
			})
			if err != nil {
				return err
			}
		}
		if err := o.pushUntilStored(r, n); err != nil {
			return err
		}
	}
	return nil
}

// pushUntilStored repeats a push for as long as the relay is busy or closes the connection, as a host does.
func (o *overload) pushUntilStored(r *http.Request, n int) (err error) {
	for {
		attempt := r.Clone(r.Context()) // the transport may still be sending one that was refused
		if attempt.Body, err = r.GetBody(); err != nil {
			return err
		}
		body, err := o.fetchBody(attempt)
		switch {
		case errors.Is(err, syscall.EPIPE), errors.Is(err, syscall.ECONNRESET): // closed before the upload ended
		case err != nil:
			return fmt.Errorf("large push: %w", err)
		case bytes.Count(body, []byte(`"accept":`)) == n:
			return nil
		case !bytes.Contains(body, []byte(`"code":"BUSY"`)):
			return fmt.Errorf("a large push got %.300s", body)
		}
		o.refused.Add(1)
		if err := backoff.Sleep(r.Context(), time.Second); err != nil {
			return err
		}
	}
}

// pullWithoutReading asks for a full page every 20 seconds, and reads only its header.
func (o *overload) pullWithoutReading(ctx context.Context, h *load.Host) error {
	r, err := o.signRequest(ctx, func(api *client.Client) error {
		_, err := api.Pull(ctx, caller(h), client.PageQuery{Limit: 500, MaxBytes: 8 << 20})
		return err
	})
	for err == nil && time.Now().Before(o.end) {
		var res *http.Response
		if res, err = o.transport.RoundTrip(r); err == nil {
			err = backoff.Sleep(ctx, min(20*time.Second, time.Until(o.end)))
			_ = res.Body.Close() // closes the connection
		}
	}
	return err
}
