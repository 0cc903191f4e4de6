package errkind

import (
	"errors"
	"slices"
)

// Rule gives a kind to the errors that it matches.
type Rule struct {
	Kind    Kind
	Matches func(error) bool
}

// Classify gives err the kind of the first rule that matches. Without one, it returns err.
func Classify(err error, lists ...[]Rule) error {
	for _, r := range slices.Concat(lists...) {
		if r.Matches(err) {
			return With(r.Kind, err)
		}
	}
	return err
}

// IsAnyOf returns a [Rule.Matches] for errors that match one of the targets.
func IsAnyOf(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

// HasType is a [Rule.Matches] for errors of the type E.
func HasType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
