package store

import "time"

// Policy is an operator's decision about a subject, such as the quota of a host.
// A restore keeps the newest change of each kind and subject.
type Policy struct {
	Kind      string
	Subject   string    // a host key in its text form, an account, or "" for the relay
	Value     []byte    // JSON; nil if the policy was removed
	ChangedAt time.Time // increases with each change, even if the clock does not
}

// PolicyReader reads the policies that have not been removed.
type PolicyReader interface {
	// Policy returns the policy with the given kind and subject, or ErrNotFound.
	Policy(kind, subject string) (Policy, error)
	// Policies calls each for the policies of a kind whose subject is greater
	// than after, in order, until each returns false.
	Policies(kind, after string, each func(Policy) bool) error
	// PoliciesOf returns the policies of a subject, ordered by kind.
	PoliciesOf(subject string) ([]Policy, error)
}

// PolicyTx changes policies.
type PolicyTx interface {
	PolicyReader
	// SetPolicy stores p, or removes the policy if p.Value is nil. It works when
	// the disk is too full for new mail.
	SetPolicy(p Policy) error
}

// PolicyAdmission is the kind of the policies that approve or reject a host key. A restore
// reads the "state" of their JSON, which is AdmissionApproved or AdmissionRejected.
const (
	PolicyAdmission   = "admission"
	AdmissionApproved = "approved"
	AdmissionRejected = "rejected"
)
