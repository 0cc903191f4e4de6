package lan

import (
	"errors"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Length limits of the fields of a pairing, in characters.
const (
	maxNonce = 128
	maxMAC   = 128
	maxAddr  = 255
)

func badRequest(text string) error { return &httpError{http.StatusBadRequest, text} }

// parseList is wire.ParseBatch with errors that become a 400 response.
func parseList(body []byte, member string, limit int) ([][]byte, error) {
	list, err := wire.ParseBatch(body, member, limit)
	switch {
	case errors.Is(err, wire.ErrOverBatch):
		return nil, badRequest("too many " + member)
	case errors.Is(err, wire.ErrBadBatch):
		return nil, badRequest(member + " is missing or is not a list")
	case err != nil:
		return nil, badRequest("bad json")
	}
	return list, nil
}

// joinBody is the body of POST /v1/pair/join.
type joinBody struct {
	V           int     `json:"v"`
	Host        string  `json:"host"`
	HostPubkey  string  `json:"host_pubkey"`
	OwnerPubkey *string `json:"owner_pubkey"` // null for none
	Nonce       string  `json:"nonce"`
	Addr        string  `json:"addr"`
	NonceA      string  `json:"nonce_a"`
	MAC         string  `json:"mac"`
}

// parseJoin parses and validates a pairing request. An addr without a port means DefaultPort.
func parseJoin(body []byte) (JoinRequest, error) {
	var b joinBody
	if wire.Decode(body, &b) != nil || wire.HasLoneSurrogate(body) { // the transcript is built from the decoded strings
		return JoinRequest{}, badRequest("bad json")
	}
	j := JoinRequest{Host: b.Host, Nonce: b.Nonce, Addr: b.Addr, NonceA: b.NonceA, MAC: b.MAC}
	if b.V != 1 {
		return JoinRequest{}, badRequest("bad v")
	}
	if !wire.ValidHostName(b.Host) {
		return JoinRequest{}, badRequest("bad host name")
	}
	var err error
	if j.HostKey, err = wire.ParsePublicKey(b.HostPubkey); err != nil {
		return JoinRequest{}, badRequest("bad host_pubkey")
	}
	if b.OwnerPubkey != nil {
		if _, err := wire.ParsePublicKey(*b.OwnerPubkey); err != nil {
			return JoinRequest{}, badRequest("bad owner_pubkey")
		}
		j.OwnerKey = *b.OwnerPubkey
	}
	if !validLength(b.Nonce, maxNonce) || !validLength(b.NonceA, maxNonce) {
		return JoinRequest{}, badRequest("bad nonce")
	}
	if !validLength(b.MAC, maxMAC) {
		return JoinRequest{}, badRequest("bad mac")
	}
	if b.Addr != "" {
		if _, err := NormalizeAddr(b.Addr); err != nil {
			return JoinRequest{}, badRequest("bad addr")
		}
	}
	return j, nil
}

// validLength reports whether s has 1 to limit characters.
func validLength(s string, limit int) bool {
	return s != "" && wire.UTF16Len(s) <= limit
}
