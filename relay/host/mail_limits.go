package host

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// The protocol does not limit tags, so these apply only to the mail that this host sends.
const (
	MaxTags     = 1000
	maxTagBytes = 256 << 10 // of all tags together
)

// CheckLimits returns an error that names the limit and matches ErrBadMail if a part of d is too
// large. It needs no host, and does not look up the recipients.
func (d Draft) CheckLimits() error {
	tagBytes := 0
	for _, tag := range d.Tags {
		tagBytes += len(tag)
	}
	isLongRef := func(ref string) bool { return wire.UTF16Len(ref) > wire.MaxRefLength }
	switch {
	case len(d.Body) > wire.MaxPlainBody:
		return fmt.Errorf("%w: %w", ErrBadMail, wire.ErrBodyTooLarge)
	case len(d.To) > wire.MaxRecipients:
		return fmt.Errorf("%w: it may have at most %d recipients: use a role, or send several messages", ErrBadMail, wire.MaxRecipients)
	case len(d.Refs) > wire.MaxRefs:
		return fmt.Errorf("%w: it may have at most %d references: list the others in the body", ErrBadMail, wire.MaxRefs)
	case slices.ContainsFunc(d.Refs, isLongRef):
		return fmt.Errorf("%w: a reference may have at most %d characters", ErrBadMail, wire.MaxRefLength)
	case len(d.Tags) > MaxTags:
		return fmt.Errorf("%w: it may have at most %d tags", ErrBadMail, MaxTags)
	case tagBytes > maxTagBytes:
		return fmt.Errorf("%w: its tags may have at most %d KiB in all", ErrBadMail, maxTagBytes>>10)
	case wire.UTF16Len(d.Thread) > wire.MaxThreadLength:
		return fmt.Errorf("%w: its thread may have at most %d characters", ErrBadMail, wire.MaxThreadLength)
	case wire.UTF16Len(d.ReplyTo) > wire.MaxThreadLength:
		return fmt.Errorf("%w: the ID that it replies to may have at most %d characters", ErrBadMail, wire.MaxThreadLength)
	}
	return nil
}
