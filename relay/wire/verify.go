package wire

import (
	"bytes"
	"fmt"
)

// VerifyEnvelope checks an envelope's signature against the sending host's key, using the
// members as received. It accepts both the wire form and the result of OpenedForm, because
// the signature covers the sealed body. It returns ErrBadSignature, or the error of
// CheckJSON. The caller must check the host name in the signature.
func VerifyEnvelope(wire []byte, key PublicKey) error {
	signed, sig, err := signedEnvelope(wire)
	if err != nil {
		return err
	}
	if sig.Alg != SigAlg || sig.Key != key.Fingerprint() || !key.Verify(signed, sig.Value) {
		return ErrBadSignature
	}
	return nil
}

// OpenedForm returns the envelope with its sealed body replaced by body, which is the form
// that a host stores. All other members are unchanged.
func OpenedForm(wire, body []byte) ([]byte, error) {
	if err := CheckJSON(wire); err != nil {
		return nil, err
	}
	from, to, ok := findBody(wire)
	if !ok {
		return nil, &ShapeError{"body"}
	}
	out := make([]byte, 0, len(wire)+len(body))
	out = append(out, wire[:from]...)
	out = append(out, '"')
	out = appendEscaped(out, body)
	out = append(out, '"')
	return append(out, wire[to:]...), nil
}

func signedEnvelope(wire []byte) (signed []byte, sig EnvelopeSig, err error) {
	if err := CheckJSON(wire); err != nil {
		return nil, sig, err
	}
	var sigRaw, encRaw, bodyRaw []byte
	members := make([]byte, 0, len(wire))
	members = append(members, '{')
	c := newCursor(wire)
	err = c.readObject(func(name []byte) error {
		value, err := c.readRaw()
		if err != nil {
			return err
		}
		switch string(name) {
		case "sig":
			sigRaw = value
			return nil
		case "body":
			bodyRaw = value
			return nil
		case "enc":
			encRaw = value
		}
		members = append(appendExact(members, name), ':')
		members = append(members, value...)
		members = append(members, ',')
		return nil
	})
	if err != nil || sigRaw == nil || bodyRaw == nil {
		return nil, sig, fmt.Errorf("%w: none there", ErrBadSignature)
	}
	if err := Decode(sigRaw, &sig); err != nil {
		return nil, sig, ErrBadSignature
	}
	if bytes.HasPrefix(encRaw, []byte("{")) {
		from, to, ok := findBody(encRaw)
		if !ok {
			return nil, sig, ErrBadSignature
		}
		bodyRaw = encRaw[from:to]
	}
	members = append(members, `"body":`...)
	members = append(members, bodyRaw...)
	members = append(members, '}')
	signed, err = Canonical(members)
	return signed, sig, err
}

// findBody returns the offsets of the value of an object's body member.
func findBody(object []byte) (from, to int, ok bool) {
	c := newCursor(object)
	err := c.readObject(func(name []byte) error {
		value, err := c.readRaw()
		if string(name) == "body" {
			from, to = c.pos-len(value), c.pos
		}
		return err
	})
	return from, to, err == nil && to > 0
}
