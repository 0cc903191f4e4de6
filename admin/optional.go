package admin

import "fmt"

var errUnsupported = fmt.Errorf("%w: this relay does not support the operation", ErrRefused)

// Reading returns s as T, an optional interface whose methods change nothing. It
// also works on a Service returned by ReadOnly. It returns ErrRefused if s does not
// implement T.
func Reading[T any](s Service) (T, error) {
	for {
		wrapper, ok := s.(readOnly)
		if !ok {
			return Writing[T](s)
		}
		s = wrapper.Service
	}
}

// Writing returns s as T, an optional interface whose methods may change the relay.
// It returns ErrRefused if s is read-only or does not implement T.
func Writing[T any](s Service) (t T, err error) {
	if _, ok := s.(readOnly); ok {
		return t, refuseWrite("change the relay")
	}
	t, ok := s.(T)
	if !ok {
		return t, errUnsupported
	}
	return t, nil
}
