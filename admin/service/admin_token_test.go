package service_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// serveTCP serves svc on loopback until the test ends, and returns the URL.
func serveTCP(t *testing.T, svc admin.API, verify api.TokenVerifier) string {
	server := &api.TCPServer{Address: "127.0.0.1:0", Service: svc, NamedTokens: verify, Log: slog.New(slog.DiscardHandler)}
	l, err := server.Listen()
	testkit.NoError(t, err)
	done := make(chan error)
	go func() { done <- server.Serve(t.Context(), l) }()
	t.Cleanup(func() { testkit.NoError(t, <-done) })
	return "http://" + l.Addr().String()
}

// connectAs creates a token that lasts for an hour.
func (r *rig) connectAs(url, name string) (*api.Client, string) {
	created, err := r.CreateToken(r.T.Context(), admin.CreateTokenAction{Action: byAnn, Name: name, ExpiresIn: 3600})
	testkit.NoError(r.T, err)
	c, err := api.Remote(url, created.Token, nil)
	testkit.NoError(r.T, err)
	return c, created.Token
}

func (r *rig) revokeToken(name string) {
	_, err := r.RevokeToken(r.T.Context(), admin.RevokeTokenAction{Action: byAnn, Name: name})
	testkit.NoError(r.T, err)
}

func TestTokenExpiryAndLastUse(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	c, _ := r.connectAs(serveTCP(t, r.Local, r.Relay.VerifyAdminToken), "oncall")
	began := r.Now()
	for _, step := range []struct{ at, lastUse time.Duration }{{0, 0}, {59 * time.Second, 0}, {time.Hour - time.Second, time.Hour - time.Second}} {
		r.Clock.Set(began.Add(step.at))
		page, err := c.Tokens(t.Context(), admin.Paging{Limit: 1})
		testkit.NoError(t, err)
		if got := page.Items[0].LastUsedAt.Sub(began); got != step.lastUse {
			t.Errorf("after %s: last used after %s; want %s", step.at, got, step.lastUse)
		}
	}
	r.Clock.Set(began.Add(time.Hour))
	if _, err := c.Jobs(t.Context()); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("at its expiry: got %v; want a refusal", err)
	}
	r.revokeToken("oncall")
	r.Clock.Set(began)
	if _, err := c.Jobs(t.Context()); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("revoked, and the clock has gone back: got %v; want a refusal", err)
	}
}

func TestRevokedTokenLocksNobodyOut(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	url := serveTCP(t, r.Local, r.Relay.VerifyAdminToken)
	former, _ := r.connectAs(url, "former")
	current, _ := r.connectAs(url, "current")
	r.revokeToken("former")
	for range 20 {
		if _, err := former.Jobs(t.Context()); !errors.Is(err, errkind.ErrRefused) {
			t.Fatalf("got %v; want a refusal", err)
		}
	}
	_, err := current.Jobs(t.Context())
	testkit.NoError(t, err)
}

// endlessDownload sends a backup until a write fails.
type endlessDownload struct {
	*service.Local
	ended chan struct{}
}

func (d endlessDownload) DownloadBackup(_ context.Context, _ admin.DownloadAction, w io.Writer) (err error) {
	defer close(d.ended)
	for block := make([]byte, 32<<10); err == nil; {
		_, err = w.Write(block)
	}
	return err
}

func postWithToken(ctx context.Context, url, token string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, body)
	if err != nil {
		return nil, err
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+token)
	return http.DefaultClient.Do(req)
}

func TestRevocationEndsADownload(t *testing.T) {
	t.Parallel()
	for _, stalled := range []bool{false, true} {
		t.Run(fmt.Sprint("stalled=", stalled), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
			defer cancel()
			r := newRig(t, withoutSchedules)
			svc := endlessDownload{r.Local, make(chan struct{})}
			url := serveTCP(t, svc, r.Relay.VerifyAdminToken)
			_, token := r.connectAs(url, "former")
			resp, err := postWithToken(ctx, url+"/v1/backups/download", token, strings.NewReader(`{"actor":"test"}`))
			testkit.NoError(t, err)
			defer resp.Body.Close()
			if r.revokeToken("former"); stalled {
				<-svc.ended
			}
			if _, err := io.Copy(io.Discard, resp.Body); err == nil || ctx.Err() != nil {
				t.Errorf("got %v; want the relay to abort the download", err)
			}
		})
	}
}

// A client that sends its headers before the revocation and its body afterwards changes nothing.
func TestRevocationAppliesToADelayedBody(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	url := serveTCP(t, r.Local, func(ctx context.Context, token string) (relay.AdminToken, error) {
		defer r.revokeToken("former")
		return r.Relay.VerifyAdminToken(ctx, token)
	})
	c, _ := r.connectAs(url, "former")
	_, refusal := c.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "spare"})
	page, err := r.Tokens(t.Context(), admin.Paging{Limit: 10})
	if !errors.Is(refusal, errkind.ErrRefused) || err != nil || len(page.Items) != 1 {
		t.Errorf("got %v, then %+v, %v; want a refusal and no new token", refusal, page.Items, err)
	}
}

func TestTokensWaitForTheBucketsRevocations(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	waiting := r.NewRelay(func(o *relay.Options) { o.RequireMerge = true })
	c, _ := r.connectAs(serveTCP(t, r.Local, waiting.VerifyAdminToken), "oncall")
	for _, step := range []struct {
		mark string
		want error
	}{{"it was rolled back", store.ErrUnavailable}, {"", nil}} {
		testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error { return relay.SetAwaitingMerge(tx, step.mark) }))
		if _, err := c.Jobs(t.Context()); !errors.Is(err, step.want) {
			t.Errorf("with the mark %q: got %v; want %v", step.mark, err, step.want)
		}
	}
}

// slowRevocation applies a revocation, and then waits until its request is ended.
type slowRevocation struct{ *service.Local }

func (s slowRevocation) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	r, err := s.Local.RevokeToken(ctx, a)
	<-ctx.Done()
	return r, errors.Join(err, ctx.Err())
}

func TestChangeEndedByARevocationMayBeApplied(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	c, _ := r.connectAs(serveTCP(t, slowRevocation{r.Local}, r.Relay.VerifyAdminToken), "former")
	if _, err := c.RevokeToken(t.Context(), admin.RevokeTokenAction{Action: byAnn, Name: "former"}); !errors.Is(err, store.ErrUnknownOutcome) {
		t.Errorf("got %v; want an unknown outcome", err)
	}
}
