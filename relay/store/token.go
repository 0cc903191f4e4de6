package store

import "time"

// A named admin token is stored as policies whose subject contains the token's hash. Its
// revocation is a separate policy that is never removed, so no merge can undo it, whatever
// the clocks said.
const (
	PolicyAdminToken   = "admin-token"
	PolicyTokenRevoked = "admin-token-revoked"
)

// TokenRevocation is the value of a PolicyTokenRevoked. Its JSON is a stored format.
type TokenRevocation struct {
	Actor string    `json:"actor"`
	At    time.Time `json:"at"`
}
