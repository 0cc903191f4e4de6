// Package host implements one machine's mailboxes, its paired peers, and the
// delivery of mail between them over the LAN or a relay.
//
// A host stores everything in its home directory: keys.json (secret keys),
// config.json (name and relay) and host.db (a SQLite database). One daemon runs
// per home, and other processes may write to the home at the same time.
//
// [Host.Send] stores a message before it returns. The host then sends it until
// the recipient's signed receipt arrives, or alerts the sending mailbox when it
// gives up. Received mail is stored before it is acknowledged, and is delivered
// once however often it arrives. Relayed items that fail verification are kept in
// quarantine. Message bodies leave the host only in sealed form.
//
// An [Agent] is the interface of one mailbox, for commands and the MCP server alike. Its workers
// take mail with [Agent.Next] and finish it with [Agent.Reply] or [Agent.Ack].
//
// Host runs the transactions on mail, peers and receipts. relayTransport and
// lanTransport move that mail, and a session holds the protocol state of one contact
// with the relay. Each subject with state in memory has a type of its own, which
// relayTransport or session lists. Package internal/hostdb stores the data,
// internal/hostdir holds the configuration and keys, and internal/doctor diagnoses a home.
//
// # Sending
//
// Send stores the message with one outbox row for each destination host.
// The dispatcher gives each row that is due to the relay or the LAN, in the order that
// mail_order.go describes. A route tracks one message's delivery to one host.
// A message is sealed once and stored before its first push, so a retry is a
// duplicate and never a second ciphertext under the same ID. The sealed bytes are
// kept until the receipt arrives, because a restored relay may have lost its copy.
// The sender enforces the deadline, since a relay cannot report mail that it lost.
//
// docs/reference/delivery.md lists when mail is sent again, and relay_restore.go and
// internal/hostdb/resend.go implement those rules. TestSimulation checks them against random
// faults, one round at a time. TestSimulationOfDaemons does the same with running daemons and
// slow requests. Set MBX_SIM_SEED to repeat a failing run.
//
// # Receiving
//
// The items of a page are processed in order, in one or more transactions. The last
// one stores the cursor, and only then is the page acknowledged. After a crash the
// items arrive again and are dropped as duplicates. A full quarantine stops
// receiving, because nothing may be dropped.
//
// Each change to a delivery queues a receipt in the same transaction. A duplicate
// message gets new receipts, because the relay would deduplicate the earlier ones.
//
// # Scheduling
//
// The dispatcher runs one job for the relay and one for each peer, and claims each row for one
// of them. A row that the relay does not accept passes to its peer's job. A further job sends
// the requests and responses of query.go. A daemon starts each job as soon as its budget
// (internal/pace) allows, and waits for none. [Host.Tick] runs the same jobs in a fixed order,
// and [Host.Once] repeats that until nothing is left.
//
// The daemon holds an operating-system lock on the home. A commit in another process wakes it
// (internal/wake), and it checks every two seconds in any case, or five when idle.
// It receives through a long poll, and pushes new mail without asking for the relay's info first.
//
// An idle daemon makes few other requests, because the poll also reports changes. It asks for the
// info after a poll has failed or shown a change, and otherwise every ten minutes (relay_poll.go).
// It looks up its peers' keys after a poll has shown a change, and otherwise every hour
// (keys_peers_schedule.go). Both are more frequent with a relay whose polls report no changes.
//
// On a hosted relay, the host enrols with a new token before its session ends,
// without interrupting the long poll. Tokens are fetched in a separate goroutine and
// kept only in memory. A token source that hangs delays one relay pass by five seconds.
//
// # Groups
//
// An introducer and each of its members exchange the signed member list (internal/group) until
// both have the same one. changeGroups is the only place where a list changes the peers, or the
// peers change a list. TestSimulationOfGroups checks both against random faults.
//
// # Stolen peers
//
// A relay's signed report of a theft pauses that host: see peers_pause.go. TestSimulationOfThefts
// checks true reports, and TestSimulation false ones.
//
// # Key rotation
//
// keys.json holds the current keys, the former encryption keys and the signed
// rotations between them. A rotation writes keys.next.json and renames it. After a
// crash before the rename, the next call completes the rotation with the same keys.
package host
