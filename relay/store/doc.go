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
// The smaller interfaces, such as [PolicyReader], only group the methods of those three by subject.
// Both backends have every method. A test may embed a store or a transaction to inject a fault.
package store
