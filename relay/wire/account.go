package wire

import (
	"fmt"
	"time"
)

// CloudCertificate is a host's signed statement that a cloud key belongs to it, for use at
// one relay.
type CloudCertificate struct {
	HostPub   PublicKey
	CloudPub  PublicKey
	Aud       string // the relay's public URL
	IAT       time.Time
	Canonical []byte // the signed payload
}

type cloudRecord struct {
	V        int    `json:"v"`
	Type     string `json:"type"`
	HostPub  string `json:"host_pub"`
	CloudPub string `json:"cloud_pub"`
	Aud      string `json:"aud"`
	IAT      int64  `json:"iat"`
}

// MakeCloudCertificate certifies the key cloud for use at the relay whose URL is aud.
func MakeCloudCertificate(host PrivateKey, cloud PublicKey, aud string, iat time.Time) (payload []byte, sig string) {
	payload = fmt.Appendf(nil, `{"aud":%s,"cloud_pub":"%s","host_pub":"%s","iat":%d,"type":"cloud-key","v":1}`,
		quote(aud), cloud, host.Public(), iat.Unix())
	return payload, host.Sign(payload)
}

// VerifyCloudCertificate parses a certificate and checks that host signed it. The error
// matches ErrMalformed or ErrBadSignature. The caller must check the audience and the age.
func VerifyCloudCertificate(payload []byte, sig string, host PublicKey) (CloudCertificate, error) {
	var r cloudRecord
	canonical, err := readRecord(payload, &r)
	if err != nil {
		return CloudCertificate{}, err
	}
	if r.V != 1 || r.Type != "cloud-key" || r.Aud == "" || r.IAT <= 0 || r.IAT > maxSafeInteger {
		return CloudCertificate{}, malformed("not a cloud certificate")
	}
	c := CloudCertificate{Aud: r.Aud, IAT: time.Unix(r.IAT, 0).UTC(), Canonical: canonical}
	if c.HostPub, err = ParsePublicKey(r.HostPub); err != nil || c.HostPub != host {
		return CloudCertificate{}, malformed("the certificate of another host")
	}
	if c.CloudPub, err = ParsePublicKey(r.CloudPub); err != nil {
		return CloudCertificate{}, malformed("bad cloud_pub")
	}
	if !host.Verify(canonical, sig) {
		return CloudCertificate{}, ErrBadSignature
	}
	return c, nil
}

// CloudProofPayload returns the bytes that the cloud key signs at enrolment, so that a
// stolen token cannot be bound to another host.
func CloudProofPayload(challenge string, host, cloud PublicKey, aud string) []byte {
	return []byte("agentmbx-cloud-pop-v1\n" + challenge + "\n" + host.String() + "\n" + cloud.String() + "\n" + aud)
}

// SignCloudProof signs the proof of possession with the cloud key.
func SignCloudProof(cloud PrivateKey, challenge string, host PublicKey, aud string) (sig string) {
	return cloud.Sign(CloudProofPayload(challenge, host, cloud.Public(), aud))
}

// VerifyCloudProof reports whether the cloud key signed the proof of possession.
func VerifyCloudProof(cloud PublicKey, sig, challenge string, host PublicKey, aud string) bool {
	return cloud.Verify(CloudProofPayload(challenge, host, cloud, aud), sig)
}

// Reasons of an enrolment's 403 DENIED from a hosted relay, for a token that is valid.
const (
	ReasonSignInUsed  = "SIGN_IN_USED" // the token's cloud key belongs to another host
	ReasonAccountFull = "ACCOUNT_FULL" // the account has reached its limit of hosts
)
