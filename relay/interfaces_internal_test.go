package relay

// Package jwks imports this one, so interfaces_test.go asserts these.
type (
	IssuerWithURL   = issuerWithURL
	IssuerWithState = issuerWithState
)
