package state

import (
	"encoding/json"
	"time"
)

// IssuerUse is the part of the IssuerKeys row that shows that the relay required accounts.
type IssuerUse struct {
	Issuer    string    `json:"issuer"`
	FetchedAt time.Time `json:"fetched_at"`
}

// DecodeIssuer reads a value of IssuerKeys. It returns false if that is malformed.
func DecodeIssuer(value []byte) (use IssuerUse, ok bool) {
	err := json.Unmarshal(value, &use)
	return use, err == nil && use.Issuer != ""
}
