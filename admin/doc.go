// Package admin is the contract between a relay and its operator: the calls of [API], and their
// requests and results.
//
// Package admin/service implements the calls, and package admin/api serves them to other
// processes. A command calls the running relay, or opens the store under its lock if no relay is
// running. [ReadOnly] and [WithBackupAccess] wrap an API and limit its callers.
//
// Each subject's file declares its reads, its writes, their types and the refusal of each write.
// [Kind] gives the kind of an error, on a local or a remote API.
//
// Lists return a [Page]. Its cursor names a position in an index, not an offset, so
// a page costs the same in any store. Each page is read from one short snapshot, and
// an idle client holds no resources.
package admin
