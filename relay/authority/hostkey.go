// Package authority provides the default enrolment authority, which admits any host
// that proves it has its key.
package authority

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
)

// HostKey admits every host that proves it has its key. It does not establish who owns the
// host, so it suits a private relay.
type HostKey struct{}

var _ relay.EnrolmentAuthority = HostKey{}

// Authorize admits the applicant without an account.
func (HostKey) Authorize(context.Context, relay.Applicant) (relay.Grant, error) {
	return relay.Grant{OK: true, By: "host-key-challenge"}, nil
}
