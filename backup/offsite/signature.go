package offsite

import (
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// document is a JSON object. Its signature covers the compact encoding of all other
// members, sorted by name, including those that this version does not know.
type document map[string]json.RawMessage

func (d document) signedBytes(context string) ([]byte, error) {
	delete(d, signatureField)
	b, err := json.Marshal(d)
	return append([]byte(context), b...), err
}

// signDocument encodes v, a struct, with a signature member.
func signDocument[T any](key wire.PrivateKey, context string, v T) ([]byte, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var d document
	if err := json.Unmarshal(b, &d); err != nil {
		return nil, err
	}
	message, err := d.signedBytes(context)
	if err != nil {
		return nil, err
	}
	d[signatureField] = json.RawMessage(`"` + key.Sign(message) + `"`)
	return json.MarshalIndent(d, "", "  ")
}

// parseSigned decodes what signDocument wrote, if its relay_pubkey member signed it and is the
// key of the folder.
func (f *Folder) parseSigned[T any](context string, b []byte) (v T, err error) {
	var d document
	var key wire.PublicKey
	var signature string
	if input.CountValues(b, 1) > maxMembers || json.Unmarshal(b, &d) != nil || json.Unmarshal(d["relay_pubkey"], &key) != nil || json.Unmarshal(d[signatureField], &signature) != nil {
		return v, errors.New("is malformed or not signed")
	}
	message, err := d.signedBytes(context)
	if err != nil || !f.belongsTo(key) || !key.Verify(message, signature) {
		return v, errors.New("is not signed by the relay key")
	}
	if json.Unmarshal(message[len(context):], &v) != nil {
		return v, errors.New("has a format that this version cannot read")
	}
	return v, nil
}

// belongsTo reports whether key is that of the folder's relay, as far as the folder knows it.
func (f *Folder) belongsTo(key wire.PublicKey) bool {
	if key.Fingerprint() != f.fingerprint {
		return false
	}
	return f.key.IsZero() || key == f.key
}
