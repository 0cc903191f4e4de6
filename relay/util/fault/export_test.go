package fault

// Package relay imports this one, so interfaces_test.go asserts this.
type ClientError = clientError
