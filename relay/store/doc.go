// Package store defines the storage interface of a relay and the guarantees that a
// backend must provide. Packages relay/store/sqlite and relay/store/postgres implement
// it, and every backend must pass the tests in relay/store/storetest.
//
// All access is through transactions: [Store.View] provides a [Reader], and
// [Store.Update] provides a [Tx]. Nothing in the interface is specific to one database.
//
// Times are in UTC and in whole milliseconds. A zero time means "never". A target is
// the host that an item is addressed to, and a seq is an item's sequence number in
// that target's queue.
//
// # Optional interfaces
//
// Store, Reader and Tx are released and gain no methods. Later features are separate
// interfaces, such as [PolicyReader] and [PolicyTx], which a backend may omit.
//
// No more such interfaces are added. The relay calls every method through the concrete Reader
// and Tx of package relay/store/capability, so a new method is added to those.
//
// The relay decides what a store supports from the store itself and from its first View
// and first Update. A later transaction that lacks one of those interfaces is an error.
// A wrapper must therefore forward every optional interface of the Store, Reader and Tx
// that it wraps. If it hides policies from every transaction, it works only for as long
// as no policy exists; see [StateHasPolicies].
package store
