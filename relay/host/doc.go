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
package host
