// Package alert sends a relay's alerts to Slack, Discord, Telegram, ntfy, email and
// webhooks.
//
// An alert is stored in the same transaction as its cause. A [Dispatcher] creates one
// delivery for each channel that the rules select, and sends it. The Dispatcher records
// each attempt before it starts. If the outcome is unknown, the delivery needs review
// and is not sent again until the operator calls [Resolve]. Exactly-once delivery is
// impossible, because the confirmation can be lost. Backups omit pending deliveries,
// which a restore would send again. While the store fails, [Dispatcher.SendDirect] sends
// alerts without it. A message from [Resolved] follows the alert that it ends.
//
// # Failures
//
// Each part of a message is sent once, on a new connection, and redirects are not
// followed. The [Class] of a failure depends on whether the part can have arrived:
//
//   - [NotSent]: a DNS, connection, TLS or proxy failure; status 301, 307 or 308; a 4xx
//     status not listed below; Discord's error 40333. Retry-After is honoured for up to
//     an hour.
//   - [Fatal]: status 401, 403, 404 or 410 in the service's own error format, or another
//     permanent error such as an archived thread or an unknown chat. The same status
//     from a proxy is NotSent. Webhooks have no error format, so for them these four
//     statuses are always Fatal.
//   - [MaybeSent]: no response in 15 seconds; a connection lost after the request began;
//     status 302, 303, 408, 409 or 5xx; a success that is incomplete, is larger than
//     64 KiB or lacks the service's confirmation.
//
// For SMTP, a 4xx reply is NotSent and a 5xx reply is Fatal. A lost connection is NotSent
// before the final dot of the message and MaybeSent after it. Every attempt at a part has
// the same Message-ID.
//
// # Scheduling
//
// Channels run concurrently, so one that hangs does not delay the others. After a MaybeSent
// failure a channel pauses for up to 10 minutes; otherwise its whole queue would need
// review. Tests and resends ignore that pause. A delivery fails once it is a day old and
// has had an hour of attempts. A failed delivery that reached no recipient delays the
// next similar alert by at most 10 minutes. While 10,000 deliveries are pending, alerts of
// one kind are grouped regardless of subject. At shutdown, a part in flight has 5 seconds
// to finish.
//
// Confirmed parts are not sent again unless the channel's address changes. Parts end at a
// line break or space where possible, and between user-perceived characters. Chat limits
// are counted in UTF-16 code units after escaping, which never exceeds a service's limit.
package alert
