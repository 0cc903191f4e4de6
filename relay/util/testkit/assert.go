package testkit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Must returns v, and panics if err is not nil. It is for the calls that set a
// test up.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NoError ends the test if any of errs is not nil.
func NoError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("got error %v; want none", err)
	}
}

// Succeeds ends the test if err, the result of the step named what, is not nil.
func Succeeds(t testing.TB, what string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// ErrorIs fails the test unless errors.Is(got, want).
func ErrorIs(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v; want %v", what, got, want)
	}
}

// Equal fails the test unless got == want.
func Equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v; want %v", what, got, want)
	}
}

// EqualSlices fails the test unless got and want have equal elements in the
// same order. A nil slice equals an empty one.
func EqualSlices[T comparable](t testing.TB, what string, got, want []T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v; want %v", what, got, want)
	}
}

// EqualPrinted fails the test unless got and want print the same with %+v. It
// is for values that == cannot compare.
func EqualPrinted[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if g, w := fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want); g != w {
		t.Errorf("%s: got %s; want %s", what, g, w)
	}
}

// Contains fails the test unless got contains want.
func Contains(t testing.TB, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("%s: got %q; want it to contain %q", what, got, want)
	}
}

// HasPrefix fails the test unless got begins with want.
func HasPrefix(t testing.TB, what, got, want string) {
	t.Helper()
	if !strings.HasPrefix(got, want) {
		t.Errorf("%s: got %q; want it to begin with %q", what, got, want)
	}
}
