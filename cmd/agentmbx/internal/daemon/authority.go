package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// readSettings reads and checks the settings. An issuer without an authority means jwks if
// a store may remember that, which readAuthority verifies.
func readSettings(reader *config.Reader) (config.Settings, error) {
	s, err := reader.Read()
	if err != nil {
		return s, err
	}
	if !reader.AuthorityIsSet() && s.Accounts.Issuer != "" {
		if storage.Locate(s).MayExist() || s.RestoresAtStart() {
			s.Accounts.Authority = relay.AuthorityJWKS
		}
	}
	return s, reader.AddSources(Check(s))
}

// readAuthority returns the configured and the stored authority. Without a setting, it
// refuses a stored authority that the remaining settings cannot enforce.
func (s *starter) readAuthority(ctx context.Context, st store.Store) (*relay.AuthorityState, error) {
	stored, err := store.View(ctx, st, relay.ReadAuthority)
	if err != nil {
		return nil, fmt.Errorf("read the stored authority: %w", err)
	}
	settings, a := s.settings, s.settings.Accounts
	if s.inherited != nil {
		if configured := s.inherited.authority; configured.Name != "" {
			return &relay.AuthorityState{Stored: stored, Configured: configured}, nil
		}
	} else if stored.Private() && a.Authority == relay.AuthorityHostKey && s.reader.AuthorityPredates(settings.StoreDir, stored.Since) {
		s.log.Warn("ignoring authority: host-key, because the settings file is older than the switch to " + stored.Name + "; to open the relay, save the file again and restart")
	} else if s.reader.AuthorityIsSet() {
		return &relay.AuthorityState{Stored: stored, Configured: relay.StoredAuthority{Name: a.Authority, Issuer: a.Issuer, DenyList: a.DenyURL != ""}}, nil
	}
	return &relay.AuthorityState{Stored: stored}, checkEnforces(settings, stored)
}

// requiresApproval reports whether new hosts need an approval or an invite, whatever the store
// remembers. A relay that would be open only because its authority is misspelt requires one.
func requiresApproval(s config.Settings, stored relay.StoredAuthority) bool {
	wouldBeOpen := !stored.Private() && !s.Accounts.Hosted()
	if wouldBeOpen && s.IsAuthorityMisspelt() {
		return true
	}
	return s.Accounts.Approval()
}

// checkEnforces is for settings that lack MBX_RELAY_AUTHORITY, so that the stored authority
// applies. It refuses them if that authority needs an issuer or a deny list that they do not name.
func checkEnforces(s config.Settings, stored relay.StoredAuthority) error {
	a := s.Accounts
	s.Accounts.Authority = cmp.Or(stored.Name, relay.AuthorityHostKey)
	needsIssuer := stored.Private() && !s.Accounts.Approval()
	lacksDenyList := stored.DenyList && a.DenyURL == ""
	hasSameIssuer := a.Hosted() && stored.Issuer == a.Issuer && !lacksDenyList
	if needsIssuer && !hasSameIssuer {
		return errkind.Usage(fmt.Errorf("MBX_RELAY_AUTHORITY is not set, and the other settings cannot enforce %s, which the store remembers: "+
			"set MBX_RELAY_AUTHORITY=%s with MBX_RELAY_ISSUER and any MBX_RELAY_DENY_URL, or choose another authority", stored, stored.Name))
	}
	return s.CheckAccounts()
}

// logAuthority warns about a relay that is open, or private only because its store remembers that.
func (lr *liveRelay) logAuthority() {
	switch s := lr.relay.AuthorityState(); {
	case s.Stored.Private() && s.Configured.Name == "":
		lr.log.Warn("MBX_RELAY_AUTHORITY is not set; enforcing the authority that the store remembers", "authority", s.Stored.String())
	case s.Stored.Private() && s.Configured.Name != s.Stored.Name:
		lr.log.Warn("MBX_RELAY_AUTHORITY takes effect once no running replica has the current authority", "setting", s.Configured.Name, "current", s.Stored.Name)
	case lr.settings.OpenEnrolmentWarning() != "":
		lr.log.Warn("enrolment is open to anyone", "why", lr.settings.OpenEnrolmentWarning())
	}
}

// AgreedSettings omits an authority that is not set, because this replica follows the store.
func (lr *liveRelay) AgreedSettings() map[string]string {
	values := lr.currentSettings().Agreed()
	if lr.relay.AuthorityState().Configured.Name == "" {
		delete(values, "MBX_RELAY_AUTHORITY")
	}
	return values
}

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
