// Package revocation defines the revocation record: the revoked hosts, key rotations, denials
// and policies of a store. A relay copies it to the bucket, and merges it into a store that was
// restored or has gone back in time, so that a revoked host stays out.
//
// Each backend returns its whole record from its RevocationRecord method. [Merge] merges records
// into an open store of either backend. The restore of a file runs the steps of a [Merger] between
// its own, so both apply the same rules.
package revocation
