package testkit

import "filippo.io/age"

// AgeIdentity returns a new classic age identity, which is the kind that relay init makes.
func AgeIdentity() *age.X25519Identity {
	//lint:ignore SA1019 tests must use the kind of key that most relays have
	return Must(age.GenerateX25519Identity())
}
