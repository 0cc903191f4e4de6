package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Signed is a signed record read from a store file.
type Signed struct {
	What    string           // one of the Signed constants
	Host    wire.PublicKey   // the host that it belongs to
	Signers []wire.PublicKey // possible signers: the host's key and, if the record names another, its former keys
	Name    string           // the host's name, if the record does not contain it
	Record  []byte           // for SignedEncKey, the encryption key
	Sig     string
	At      time.Time
	New     wire.PublicKey // for SignedRotation, the key that replaced Host
}

// Kinds of signed record.
const (
	SignedSenders  = "sender list"
	SignedEncKey   = "v1 sealing key"
	SignedEncAd    = "sealing key"
	SignedRotation = "key rotation"
)
