package account

import "time"

// AskEvery is the former name of [MinFetchInterval].
//
// Deprecated: Use [MinFetchInterval].
const AskEvery = MinFetchInterval

// Private is the former name of [IsSecureURL].
//
// Deprecated: Use [IsSecureURL].
func Private(relay string) bool { return IsSecureURL(relay) }

// Renew is the former name of [Token.RenewAt].
//
// Deprecated: Use [Token.RenewAt].
func (t Token) Renew() time.Time { return t.RenewAt() }
