package wire

// SignedPayload returns the bytes that an envelope's signature covers.
func SignedPayload(wire []byte) ([]byte, error) {
	signed, _, err := signedEnvelope(wire)
	return signed, err
}
