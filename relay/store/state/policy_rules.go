package state

// PolicyKind says what happens to the policies of one kind. To remove a policy is to store it without
// a value, so that no merge brings it back. Only pruning deletes the row.
type PolicyKind struct {
	Name    string
	Subject PolicySubject
	Forget  RemovalRule // when its host is forgotten
	Prune   PruneRule
	Purge   RemovalRule // when its account, or its host's, is purged
	Merge   MergeRule
	Bucket  BucketRule
}

// PolicySubject says what the policies of a kind are about.
type PolicySubject int

// Values of PolicyKind.Subject.
const (
	OfHost    PolicySubject = iota // a host key; the policy follows its rotations
	OfAccount                      // "account:" and an account
	OfRelay                        // the empty string
	OfOther                        // as the kind's comment says
)

// PruneRule says when a policy's row is deleted.
type PruneRule int

// Values of PolicyKind.Prune.
const (
	Never         PruneRule = iota // until it is removed, such a policy also keeps its host from being pruned
	WithDeparture                  // with a routine removal before the latest store.KeepDepartures
	ByAge                          // store.WithheldFor after its last change, at the earliest
)

// MergeRule says what a restore, or a merge of the bucket's record, does with a policy.
type MergeRule int

// Values of PolicyKind.Merge.
const (
	LastChange MergeRule = iota // it keeps the newest change from any source
	OwnStep                     // like LastChange, and then a step in package revocation does what the kind's comment says
)

// BucketRule says what a policy means if only another relay's record in the bucket has it.
type BucketRule int

// Values of PolicyKind.Bucket. The kind's comment says if only some of its values count.
const (
	Harmless    BucketRule = iota // this relay may lack it
	Restriction                   // this relay reports that it lacks it
	Refusal                       // a Restriction that admits no host, so it is safe to merge even from a forged record
)

// PolicyKindOf returns the rules for a kind of policy. One that a newer release or another program
// wrote is treated like an operator's decision about a host.
func PolicyKindOf(name string) PolicyKind {
	for _, k := range PolicyKinds {
		if k.Name == name {
			return k
		}
	}
	return PolicyKind{Name: name, Forget: Remove, Purge: Remove}
}
