package daemon

import (
	"context"
	"log/slog"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/store"
)

// newAuthority returns the authority that decides who may enrol. issuer is nil unless the
// relay is hosted.
func newAuthority(ctx context.Context, s config.Settings, st store.Store, log *slog.Logger) (enrolment relay.EnrolmentAuthority, issuer service.Issuer, err error) {
	if !s.Accounts.Hosted() {
		return authority.HostKey{}, nil, nil
	}
	o := issuerOptions(s)
	o.Store, o.Log = st, log
	accounts, err := jwks.New(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	return accounts, accounts, nil
}

func issuerOptions(s config.Settings) jwks.Options {
	a := s.Accounts
	return jwks.Options{
		Issuer: a.Issuer, Audience: s.PublicURL, ExtraAudiences: a.ExtraAudienceList(),
		URL: a.KeysURL(), Discover: a.JWKSURL == "", DenyURL: a.DenyURL,
	}
}
