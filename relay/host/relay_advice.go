package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// describeAccount is doctor.DescribeAccount for this host.
func (e *env) describeAccount(t *hostdb.Tx, url string, cause hostdb.Cause) (problem, fix string, err error) {
	self := doctor.Self{
		Home: e.opts.Home, Name: e.self.Name(), Fingerprint: e.self.PublicKey().Fingerprint(),
		Rotated: len(e.self.Keyring().Rotations) > 0,
	}
	return doctor.DescribeAccount(t, self, url, cause)
}

// accountWarning is describeAccount in one line, which is empty if there is no such problem.
func (e *env) accountWarning(t *hostdb.Tx, url string, cause hostdb.Cause) (string, error) {
	problem, fix, err := e.describeAccount(t, url, cause)
	if problem == "" {
		return "", err
	}
	return problem + ": " + fix, err
}

// explainFailure returns a failure's detail, and the next step if the host's owner can take one.
func (e *env) explainFailure(ctx context.Context, url string, failure *relayError) string {
	if !failure.cause.IsAboutAccount() {
		return failure.detail
	}
	fix, err := e.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) {
		_, fix, err := e.describeAccount(t, url, failure.cause)
		return fix, err
	})
	if err != nil {
		fix = "run agentmbx doctor, because the next step cannot be read: " + err.Error()
	}
	return failure.detail + "; " + fix
}
