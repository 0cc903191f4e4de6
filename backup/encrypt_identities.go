package backup

import "filippo.io/age"

// GenerateIdentity returns a new age identity and its recipient, as text.
func GenerateIdentity(postQuantum bool) (identity, recipient string, err error) {
	if postQuantum {
		id, err := age.GenerateHybridIdentity()
		if err != nil {
			return "", "", err
		}
		return id.String(), id.Recipient().String(), nil
	}
	//lint:ignore SA1019 age before 1.3, which Debian 12 has, opens only classic keys
	id, err := age.GenerateX25519Identity()
	if err != nil {
		return "", "", err
	}
	return id.String(), id.Recipient().String(), nil
}

// RecipientsOf returns the recipient of each identity that [ParseIdentities] has returned, as text.
func RecipientsOf(ids []age.Identity) (recipients []string) {
	for _, id := range ids {
		switch id := id.(type) {
		case *age.X25519Identity:
			recipients = append(recipients, id.Recipient().String())
		case *age.HybridIdentity:
			recipients = append(recipients, id.Recipient().String())
		}
	}
	return recipients
}
