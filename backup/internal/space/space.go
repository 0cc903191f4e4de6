// Package space calculates and describes the free disk space that backups and restores need.
package space

import (
	"errors"
	"fmt"
	"math"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Need is an amount of free disk space. Work is refused with less than Least. With Goal, its
// temporary files fit too, and no backup has to make way for mail.
type Need struct{ Least, Goal int64 }

// ForCopy returns the space for writing size bytes beside a running relay. disk is the size of
// the device, 0 if unknown.
func ForCopy(size, disk int64) Need {
	return Need{Least: size + Reserved(disk), Goal: size + 2*Reserved(disk)}
}

// Reserved returns the bytes that a backup must leave free on a device of the given
// size, so that the store keeps accepting mail. A size of 0 means unknown, and gives the
// largest reserve.
func Reserved(size int64) int64 {
	if size <= 0 {
		size = math.MaxInt64
	}
	return store.LeastFree(size)
}

// Mebibytes formats n, rounding up so that freeing the stated amount is enough.
func Mebibytes(n int64) string { return fmt.Sprintf("%d MiB", (n+1<<20-1)>>20) }

// IsFull reports whether err says that a disk or a quota is full.
func IsFull(err error) bool {
	return errors.Is(err, store.ErrFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// Shortfall describes a lack of space, for an error message.
func Shortfall(need, free int64) string {
	return fmt.Sprintf("%s needed, %d MiB free", Mebibytes(need), max(free, 0)>>20)
}
