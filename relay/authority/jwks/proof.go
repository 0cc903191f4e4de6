package jwks

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// proof is what a host presents at enrolment (see "Account tokens" in docs/reference/protocol.md).
type proof struct {
	token    string
	payload  jsontext.Value // the certificate's payload, as received
	sig      string
	cloudSig string
}

func readProof(doc jsontext.Value) (proof, bool) {
	var m struct {
		Token       jsontext.Value `json:"token"`
		Certificate jsontext.Value `json:"certificate"`
		CloudSig    jsontext.Value `json:"cloud_sig"`
	}
	var c struct {
		Payload jsontext.Value `json:"payload"`
		Sig     jsontext.Value `json:"sig"`
	}
	if !decodeObject(doc, &m) || !decodeObject(m.Certificate, &c) {
		return proof{}, false
	}
	token, sig, cloudSig := readString(m.Token), readString(c.Sig), readString(m.CloudSig)
	return proof{token.value, c.Payload, sig.value, cloudSig.value}, token.valid && sig.valid && cloudSig.valid && c.Payload != nil
}

// isAbsent reports whether a host sent no proof at all.
func isAbsent(doc []byte) bool {
	doc = bytes.TrimSpace(doc)
	return len(doc) == 0 || string(doc) == "null"
}

// certificate is a host key's statement that a cloud key belongs to it.
type certificate struct {
	wellFormed bool
	host       wire.PublicKey
	cloud      wire.PublicKey
	aud        string
	signed     bool // the signature matches host
}

// readCertificate verifies a certificate against the host key that it names itself. That
// lets the checks report a wrong host and a bad signature separately.
func readCertificate(payload jsontext.Value, sig string) certificate {
	var m struct {
		HostPub  string `json:"host_pub"`
		CloudPub string `json:"cloud_pub"`
		Aud      string `json:"aud"`
	}
	if !decodeObject(payload, &m) {
		return certificate{}
	}
	host, err := wire.ParsePublicKey(m.HostPub)
	if err != nil {
		return certificate{}
	}
	cloud, err := wire.ParsePublicKey(m.CloudPub)
	if err != nil {
		return certificate{}
	}
	_, err = wire.VerifyCloudCertificate(payload, sig, host)
	if err != nil && !errors.Is(err, wire.ErrBadSignature) {
		return certificate{}
	}
	return certificate{wellFormed: true, host: host, cloud: cloud, aud: m.Aud, signed: err == nil}
}
